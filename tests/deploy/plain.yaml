---
# Source: kvraft/templates/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chat
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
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
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvraft
      app.kubernetes.io/instance: "chat"

---
# Source: kvraft/templates/config.yaml
apiVersion: v1
kind: Secret
metadata:
  name: chat-config
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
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
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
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
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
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
  labels:
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/instance: "chat"
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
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
        app.kubernetes.io/name: kvraft
        app.kubernetes.io/instance: "chat"
        app.kubernetes.io/version: "0.7.0"
        app.kubernetes.io/managed-by: Helm
      annotations:
        # A configuration change triggers a rolling restart.
        kvraft/config: "8b14ff3fabdd1af3"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # a tainted control plane would count as an empty machine
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvraft
              app.kubernetes.io/instance: "chat"
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvraft
              app.kubernetes.io/instance: "chat"
      containers:
        - name: kvraft
          image: "kvraft:0.7.0"
          args: [serve]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KVRAFT_CONFIG, value: /etc/kvraft/config/pod-$(POD).toml}
            # Lets `kubectl exec chat-1 -- kvctl status` work without a certificate or token.
            - {name: KVRAFT_ENDPOINTS, value: "unix:/run/kvraft/admin.sock"}
          ports:
            - {name: clients, containerPort: 7001}
            - {name: peers, containerPort: 7002}
            - {name: ops, containerPort: 9601}
          startupProbe: {httpGet: {path: /startupz, port: ops}, periodSeconds: 5, failureThreshold: 360}
          livenessProbe: {httpGet: {path: /livez, port: ops}, periodSeconds: 10, failureThreshold: 3}
          readinessProbe: {httpGet: {path: /readyz, port: ops}, periodSeconds: 5, timeoutSeconds: 3}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: run, mountPath: /run/kvraft}
            - {name: config, mountPath: /etc/kvraft/config, readOnly: true}
      volumes:
        - {name: run, emptyDir: {medium: Memory}}
        - {name: config, secret: {secretName: chat-config, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
