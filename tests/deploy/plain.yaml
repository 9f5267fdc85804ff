---
# Source: kvraft/templates/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chat
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvraft
      app.kubernetes.io/instance: "chat"
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: clients}, {port: peers}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvraft
              app.kubernetes.io/instance: "chat"
    - ports: [{port: clients}]
      from:
        - podSelector: {}
    - ports: [{port: ops}]

---
# Source: kvraft/templates/services.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: chat
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvraft
      app.kubernetes.io/instance: "chat"

---
# Source: kvraft/templates/config.yaml
# WARNING: this release gives anonymous callers full access, also through its gateway, until auth is enabled and again if all volumes are lost. Set auth.enabled (docs/operating/kubernetes.md).
apiVersion: v1
kind: Secret
metadata:
  name: chat-config
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  annotations: {kvraft.dev/postpones-flushes: "true"}
stringData:
  pod-1.toml: |
    client_address = "0.0.0.0:7001"
    cluster_name = "chat"
    data_dir = "/data"
    flush_replay_ms = "5s"
    insecure = true
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    node_id = 1
    initial_members = [
      { id = 1, client_address = "chat-1.chat-nodes.messages.svc:7001", peer_address = "chat-1.chat-nodes.messages.svc:7002" },
      { id = 2, client_address = "chat-2.chat-nodes.messages.svc:7001", peer_address = "chat-2.chat-nodes.messages.svc:7002" },
      { id = 3, client_address = "chat-3.chat-nodes.messages.svc:7001", peer_address = "chat-3.chat-nodes.messages.svc:7002" },
    ]
  pod-2.toml: |
    client_address = "0.0.0.0:7001"
    cluster_name = "chat"
    data_dir = "/data"
    flush_replay_ms = "5s"
    insecure = true
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    node_id = 2
    initial_members = [
      { id = 1, client_address = "chat-1.chat-nodes.messages.svc:7001", peer_address = "chat-1.chat-nodes.messages.svc:7002" },
      { id = 2, client_address = "chat-2.chat-nodes.messages.svc:7001", peer_address = "chat-2.chat-nodes.messages.svc:7002" },
      { id = 3, client_address = "chat-3.chat-nodes.messages.svc:7001", peer_address = "chat-3.chat-nodes.messages.svc:7002" },
    ]
  pod-3.toml: |
    client_address = "0.0.0.0:7001"
    cluster_name = "chat"
    data_dir = "/data"
    flush_replay_ms = "5s"
    insecure = true
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    node_id = 3
    initial_members = [
      { id = 1, client_address = "chat-1.chat-nodes.messages.svc:7001", peer_address = "chat-1.chat-nodes.messages.svc:7002" },
      { id = 2, client_address = "chat-2.chat-nodes.messages.svc:7001", peer_address = "chat-2.chat-nodes.messages.svc:7002" },
      { id = 3, client_address = "chat-3.chat-nodes.messages.svc:7001", peer_address = "chat-3.chat-nodes.messages.svc:7002" },
    ]

---
# Source: kvraft/templates/services.yaml
# The client endpoint: routes to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: chat
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  selector:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
  ports:
    - {name: grpc, port: 7001, targetPort: clients}
---
# Source: kvraft/templates/services.yaml
# Per-pod DNS names, published before readiness so that nodes can find each other.
apiVersion: v1
kind: Service
metadata:
  name: chat-nodes
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
    kvraft/scraped: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
  ports:
    - {name: clients, port: 7001}
    - {name: peers, port: 7002}
    - {name: ops, port: 9601}
---
# Source: kvraft/templates/nodes.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chat
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  annotations: # for checks.yaml and the guard Job
    kvraft/template: "7cad8bb78ae9a7248b90ac1103e111a20d2c727226b87eddaf7061de8f659301"
    kvraft/owner: "chat/kvraft"
spec:
  replicas: 3
  serviceName: chat-nodes
  # Bootstrap needs all initial members, so pods must not wait for each other.
  podManagementPolicy: Parallel
  # The ordinals of the initial pods are their node IDs.
  ordinals: {start: 1}
  minReadySeconds: 15
  selector:
    matchLabels:
      app.kubernetes.io/name: kvraft
      app.kubernetes.io/instance: "chat"
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: chat
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: kvraft
        app.kubernetes.io/version: 1.0.0
      annotations:
        kvraft/config: 854d30193807c085
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: chat
                  app.kubernetes.io/name: kvraft
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        env:
        - name: POD
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: KVRAFT_CONFIG
          value: /etc/kvraft/config/pod-$(POD).toml
        - name: KVRAFT_ENDPOINTS
          value: unix:/run/kvraft/admin.sock
        image: kvraft:1.0.0
        livenessProbe:
          failureThreshold: 3
          httpGet:
            path: /livez
            port: ops
          periodSeconds: 10
        name: kvraft
        ports:
        - containerPort: 7001
          name: clients
        - containerPort: 7002
          name: peers
        - containerPort: 9601
          name: ops
        readinessProbe:
          httpGet:
            path: /readyz
            port: ops
          periodSeconds: 5
          timeoutSeconds: 3
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 360
          httpGet:
            path: /startupz
            port: ops
          periodSeconds: 5
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /run/kvraft
          name: run
        - mountPath: /etc/kvraft/config
          name: config
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: chat
            app.kubernetes.io/name: kvraft
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: chat
            app.kubernetes.io/name: kvraft
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          medium: Memory
        name: run
      - name: config
        secret:
          defaultMode: 288
          secretName: chat-config
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
