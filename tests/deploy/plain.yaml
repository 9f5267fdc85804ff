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
        - podSelector:
            matchLabels: {kvraft/gateway: "chat"}
        - podSelector:
            matchLabels: {kvraft/configure: "chat"}
        - podSelector: {}
    - ports: [{port: ops}]

---
# Source: kvraft/templates/gateway.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: chat-gateway
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  maxUnavailable: 1
  # No gateway is ready while the cluster is down, which would block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {kvraft/gateway: "chat"}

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
stringData:
  initial-auth.json: "{\"admin_certificate\":\"chat-admin\",\"principals\":[{\"name\":\"chat-admin\",\"roles\":[\"admin\"]},{\"name\":\"chat-balance\",\"roles\":[\"operator\"]},{\"name\":\"chat-push\",\"roles\":[\"push\"]},{\"name\":\"chat-service\",\"roles\":[\"service\",\"user-admin\"]}],\"roles\":[{\"grants\":[{\"access\":\"ACCESS_ADMIN\",\"users\":\"\"}],\"name\":\"user-admin\"},{\"grants\":[{\"access\":\"ACCESS_WRITE\",\"resource\":\"RESOURCE_PUSH_FEED\"}],\"name\":\"push\"}]}"
  pod-1.toml: |
    client_address = "0.0.0.0:7001"
    cluster_name = "chat"
    data_dir = "/data"
    initial_auth_file = "/etc/kvraft/config/initial-auth.json"
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    peer_tls_ca_file = "/etc/kvraft/peers/ca.crt"
    peer_tls_cert_file = "/etc/kvraft/peers/tls.crt"
    peer_tls_issuer_file = "/etc/kvraft/authorities/peers.crt"
    peer_tls_key_file = "/etc/kvraft/peers/tls.key"
    require_auth = true
    tls_cert_file = "/etc/kvraft/clients/tls.crt"
    tls_client_ca_file = "/etc/kvraft/clients/ca.crt"
    tls_issuer_file = "/etc/kvraft/authorities/clients.crt"
    tls_key_file = "/etc/kvraft/clients/tls.key"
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
    initial_auth_file = "/etc/kvraft/config/initial-auth.json"
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    peer_tls_ca_file = "/etc/kvraft/peers/ca.crt"
    peer_tls_cert_file = "/etc/kvraft/peers/tls.crt"
    peer_tls_issuer_file = "/etc/kvraft/authorities/peers.crt"
    peer_tls_key_file = "/etc/kvraft/peers/tls.key"
    require_auth = true
    tls_cert_file = "/etc/kvraft/clients/tls.crt"
    tls_client_ca_file = "/etc/kvraft/clients/ca.crt"
    tls_issuer_file = "/etc/kvraft/authorities/clients.crt"
    tls_key_file = "/etc/kvraft/clients/tls.key"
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
    initial_auth_file = "/etc/kvraft/config/initial-auth.json"
    local_socket = "/run/kvraft/admin.sock"
    log_format = "json"
    ops_address = "[::]:9601"
    peer_address = "0.0.0.0:7002"
    peer_tls_ca_file = "/etc/kvraft/peers/ca.crt"
    peer_tls_cert_file = "/etc/kvraft/peers/tls.crt"
    peer_tls_issuer_file = "/etc/kvraft/authorities/peers.crt"
    peer_tls_key_file = "/etc/kvraft/peers/tls.key"
    require_auth = true
    tls_cert_file = "/etc/kvraft/clients/tls.crt"
    tls_client_ca_file = "/etc/kvraft/clients/ca.crt"
    tls_issuer_file = "/etc/kvraft/authorities/clients.crt"
    tls_key_file = "/etc/kvraft/clients/tls.key"
    node_id = 3
    initial_members = [
      { id = 1, client_address = "chat-1.chat-nodes.messages.svc:7001", peer_address = "chat-1.chat-nodes.messages.svc:7002" },
      { id = 2, client_address = "chat-2.chat-nodes.messages.svc:7001", peer_address = "chat-2.chat-nodes.messages.svc:7002" },
      { id = 3, client_address = "chat-3.chat-nodes.messages.svc:7001", peer_address = "chat-3.chat-nodes.messages.svc:7002" },
    ]

---
# Source: kvraft/templates/gateway.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: chat-gateway
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
data:
  gateway.toml: require_auth = true
---
# Source: kvraft/templates/gateway.yaml
apiVersion: v1
kind: Service
metadata:
  name: chat-gateway
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  selector: {kvraft/gateway: "chat"}
  ports: [{name: http, port: 80, targetPort: http}]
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
# Source: kvraft/templates/gateway.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: chat-gateway
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  replicas: 2
  # A gateway is ready only after it has reached a leader, so one that cannot replaces none.
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector:
    matchLabels: {kvraft/gateway: "chat"}
  template:
    metadata:
      labels:
        kvraft/gateway: chat
      annotations:
        checksum/config: 5b0a321b4be85d87dfe9252dfeb8f991c3285e5cc6f950db13fe31869b3e8967
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - gateway
        - --listen=[::]:8080
        - --insecure
        - --metrics-address=[::]:9601
        - --log-format=json
        - --memory-max=819MiB
        - --ca-file=/etc/kvraft/clients/ca.crt
        - --cert-file=/etc/kvraft/clients/tls.crt
        - --key-file=/etc/kvraft/clients/tls.key
        - --config=/etc/kvraft/gateway/gateway.toml
        env:
        - name: KVRAFT_ENDPOINTS
          value: chat-1.chat-nodes.messages.svc:7001,chat-2.chat-nodes.messages.svc:7001,chat-3.chat-nodes.messages.svc:7001
        image: kvraft:1.0.0
        lifecycle:
          preStop:
            exec:
              command:
              - sleep
              - "5"
        livenessProbe:
          httpGet:
            path: /livez
            port: metrics
          timeoutSeconds: 5
        name: gateway
        ports:
        - containerPort: 8080
          name: http
        - containerPort: 9601
          name: metrics
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 150
          httpGet:
            path: /livez
            port: metrics
          periodSeconds: 2
          timeoutSeconds: 5
        volumeMounts:
        - mountPath: /etc/kvraft/clients
          name: clients
          readOnly: true
        - mountPath: /etc/kvraft/gateway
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
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            kvraft/gateway: chat
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            kvraft/gateway: chat
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: clients
        secret:
          defaultMode: 288
          secretName: chat-gateway-tls
      - configMap:
          name: chat-gateway
        name: config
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
    kvraft/template: "508a939ea00b789e8940007e79a4d1da4aaef49b9416b299bc5db8ba82518332"
    kvraft/auth: "true"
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
        kvraft/config: 5da06656e1d738c2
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
          timeoutSeconds: 10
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
            cpu: 250m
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
        - mountPath: /etc/kvraft/clients
          name: clients
          readOnly: true
        - mountPath: /etc/kvraft/peers
          name: peers
          readOnly: true
        - mountPath: /etc/kvraft/authorities
          name: authorities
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
      - name: clients
        secret:
          defaultMode: 288
          secretName: chat-clients-tls
      - name: peers
        secret:
          defaultMode: 288
          secretName: chat-peers-tls
      - name: authorities
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: ca.crt
                path: clients.crt
              name: chat-clients-ca
              optional: true
          - secret:
              items:
              - key: ca.crt
                path: peers.crt
              name: chat-peers-ca
              optional: true
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}

---
# Source: kvraft/templates/authorities.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-clients-ca
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  isCA: true
  commonName: chat-clients-ca
  secretName: chat-clients-ca
  issuerRef: {name: chat-self-signed, kind: Issuer}
  duration: 87600h
  # A renewal keeps the key, so that the certificates that it has signed stay valid.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
---
# Source: kvraft/templates/authorities.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-peers-ca
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  isCA: true
  commonName: chat-peers-ca
  secretName: chat-peers-ca
  issuerRef: {name: chat-self-signed, kind: Issuer}
  duration: 87600h
  # A renewal keeps the key, so that the certificates that it has signed stay valid.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
---
# Source: kvraft/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-clients
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  secretName: chat-clients-tls
  issuerRef:
    kind: Issuer
    name: chat-clients-ca
  usages: [server auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  dnsNames:
    - chat
    - "chat.messages"
    - "chat.messages.svc"
    - "chat.messages.svc.cluster.local"
    - "*.chat-nodes.messages"
    - "*.chat-nodes.messages.svc"
    - "*.chat-nodes.messages.svc.cluster.local"
---
# Source: kvraft/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-peers
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  secretName: chat-peers-tls
  issuerRef:
    kind: Issuer
    name: chat-peers-ca
  usages: [server auth, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  dnsNames: ["*.chat-nodes.messages.svc", "*.chat-nodes.messages.svc.cluster.local"]
---
# Source: kvraft/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-admin
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  secretName: chat-admin-tls
  issuerRef:
    kind: Issuer
    name: chat-clients-ca
  usages: [client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  commonName: chat-admin
---
# Source: kvraft/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-gateway
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  secretName: chat-gateway-tls
  issuerRef:
    kind: Issuer
    name: chat-clients-ca
  usages: [client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  commonName: chat-gateway
---
# Source: kvraft/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: chat-service
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  secretName: chat-service-tls
  issuerRef:
    kind: Issuer
    name: chat-clients-ca
  usages: [client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  commonName: chat-service

---
# Source: kvraft/templates/authorities.yaml
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: chat-self-signed
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  selfSigned: {}
---
# Source: kvraft/templates/authorities.yaml
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: chat-clients-ca
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  ca: {secretName: chat-clients-ca}
---
# Source: kvraft/templates/authorities.yaml
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: chat-peers-ca
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
spec:
  ca: {secretName: chat-peers-ca}
---
# Source: kvraft/templates/guard.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  annotations:
    helm.sh/hook: pre-rollback,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  name: chat-guard
  namespace: messages
---
# Source: kvraft/templates/guard.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    helm.sh/hook: pre-rollback,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  name: chat-guard
  namespace: messages
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
---
# Source: kvraft/templates/guard.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    helm.sh/hook: pre-rollback,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: "-1"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  name: chat-guard
  namespace: messages
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chat-guard}
subjects: [{kind: ServiceAccount, name: chat-guard, namespace: "messages"}]
---
# Source: kvraft/templates/test.yaml
apiVersion: v1
kind: Pod
metadata:
  annotations:
    helm.sh/hook: test
  labels:
    kvraft/test: chat
  name: chat-test
  namespace: messages
spec:
  automountServiceAccountToken: false
  containers:
  - command:
    - python
    - -c
    - |
      """`helm test`: the gateway refuses an anonymous write, and carries a message between two users with JWTs."""

      import base64
      import json
      import os
      import sys
      import time
      import urllib.error
      import urllib.request
      import uuid
      from http import HTTPStatus
      from typing import Any

      import jwt

      SENDER, RECIPIENT = "helm-test-ann", "helm-test-bob"
      TIMEOUT_S = 120


      def token_of(user: str) -> str:
          """Signs a token, as a login service does."""
          now = int(time.time())
          claims = {"iss": os.environ["ISSUER"], "aud": os.environ["AUDIENCE"], "sub": user}
          claims_with_times = {**claims, "iat": now, "auth_time": now, "exp": now + 600}
          return jwt.encode(claims_with_times, os.environ["SIGNING_KEY"], "ES256", headers={"kid": "1"})


      def call(user: str, method: str, path: str, body: object = None, *, expected: int = HTTPStatus.OK) -> Any:
          """Returns the response. Retries, because the release may still be starting."""
          deadline_s = time.monotonic() + TIMEOUT_S
          while True:
              headers = {"Authorization": f"Bearer {token_of(user)}"} if user else {}
              data = None if body is None else json.dumps(body).encode()
              request = urllib.request.Request(os.environ["GATEWAY"] + path, data, headers, method=method)
              try:
                  with urllib.request.urlopen(request, timeout=30) as response:
                      status, text = response.status, response.read().decode()
              except urllib.error.HTTPError as error:
                  status, text = error.code, error.read().decode()
              except OSError as error:
                  status, text = 0, str(error)
              if status == expected:
                  return json.loads(text)
              if status == HTTPStatus.OK or time.monotonic() > deadline_s:
                  sys.exit(
                      f"{method} {path} as {user or 'an anonymous caller'} gave {status}, not {expected}: {text}"
                  )
              time.sleep(1)


      def send_and_receive() -> None:
          """Leaves the two users, with empty queues."""
          for user in (SENDER, RECIPIENT):
              call(user, "PUT", f"/v1/users/{user}/devices/phone", {})
          message_id, queue = str(uuid.uuid4()), f"/v1/users/{RECIPIENT}/devices/phone/messages"
          content = {"contentType": "CONTENT_TYPE_TEXT", "payload": base64.b64encode(b"hello").decode()}
          call(
              SENDER, "POST", "/v1/messages", {"message": {"messageId": message_id, "userId": RECIPIENT, **content}}
          )
          while deliveries := call(RECIPIENT, "GET", f"{queue}?wait=20s").get("deliveries"):
              call(RECIPIENT, "POST", f"{queue}:acknowledge", {"throughSeq": deliveries[-1]["seq"]})
              for message in (each["message"] for each in deliveries):
                  if message.get("messageId") == message_id:
                      text = base64.b64decode(message["payload"]).decode()
                      print(f"{RECIPIENT} received from {message['senderId']}: {text}")
                      return
          sys.exit("the message did not arrive")


      def main() -> None:
          """Without the signing key, it can only check the refusal."""
          call("", "DELETE", "/v1/keys/helm-test", expected=HTTPStatus.UNAUTHORIZED)
          print("an anonymous write was refused")
          if "SIGNING_KEY" in os.environ:
              send_and_receive()
          else:
              print("no message was sent, because only your issuer can sign tokens")


      if __name__ == "__main__":
          main()
    env:
    - name: GATEWAY
      value: http://chat-gateway.messages.svc
    image: kvraft:1.0.0
    name: test
    resources:
      limits:
        memory: 512Mi
      requests:
        cpu: 100m
        memory: 128Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  enableServiceLinks: false
  restartPolicy: Never
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault

---
# Source: kvraft/templates/guard.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: chat-pre-rollback
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        kvraft/guard: chat
      annotations:
        linkerd.io/inject: disabled
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
      - command:
        - python
        - -c
        - |
          """The guard Job: fails if its revision of the release would stop the service or split the cluster.
      
          It runs in that revision's image, before a rollback or a synchronization changes any object.
          """
      
          import json
          import os
          import re
          import ssl
          import sys
          import urllib.parse
          import urllib.request
          from collections.abc import Iterator
          from concurrent.futures import ThreadPoolExecutor
          from contextlib import closing
          from dataclasses import dataclass
          from http.client import HTTPConnection, HTTPException
          from pathlib import Path
          from typing import Any
      
          from kvraft.machine.features import LATEST
      
          ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
          TIMEOUT_S = 5.0
          ROLLING_LEVEL_MIN = 8
          """Below this feature level, an upgrade needs a stop."""
      
      
          @dataclass(frozen=True)
          class Cell:
              """A StatefulSet of the running release."""
      
              name: str
              replicas: int
              has_tls: bool
              image: str
              ready: list[int]
              """The ordinals of its ready pods."""
              metrics: str
              """Those of all pods that respond."""
      
              @property
              def shards(self) -> int | None:
                  """The number that it owns, if a pod reports it."""
                  return self._highest(r"^kvraft_cell_shards (\d+)")
      
              @property
              def feature_level(self) -> int | None:
                  """Its level, if a pod reports it."""
                  return self._highest(r'^kvraft_build_info{.*feature_level="(\d+)"')
      
              def _highest(self, pattern: str) -> int | None:
                  return max(map(int, re.findall(pattern, self.metrics, re.MULTILINE)), default=None)
      
      
          def listed(group: str, kind: str, selector: str = "") -> list[dict[str, Any]]:
              """Returns the namespace's objects of a kind. Exits if they cannot be read."""
              host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
              server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
              query = urllib.parse.urlencode({"labelSelector": selector})
              request = urllib.request.Request(
                  f"https://{server}/{group}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{kind}?{query}",
                  headers={"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"},
              )
              context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
              context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
              try:
                  with urllib.request.urlopen(request, timeout=30, context=context) as response:
                      return list(json.load(response)["items"])
              except OSError as error:
                  sys.exit(f"the release could not be checked, because its {kind} cannot be listed: {error}")
      
      
          def metrics_of(pod: dict[str, Any]) -> str:
              """Returns a node's metrics, or nothing if it does not respond."""
              if not (host := pod["status"].get("podIP")):
                  return ""
              (port,) = (
                  each["containerPort"] for each in pod["spec"]["containers"][0]["ports"] if each["name"] == "ops"
              )
              try:
                  with closing(HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
                      connection.request("GET", "/metrics")
                      return connection.getresponse().read().decode()
              except (OSError, HTTPException) as error:
                  print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
                  return ""
      
      
          def is_ready(pod: dict[str, Any]) -> bool:
              """Returns whether a pod passes its readiness probe."""
              conditions = pod["status"].get("conditions", ())
              return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
      
      
          def has_tls(stateful_set: dict[str, Any]) -> bool:
              """Returns whether a cell's nodes use TLS."""
              return any(volume["name"] == "peers" for volume in stateful_set["spec"]["template"]["spec"]["volumes"])
      
      
          def instance_of(stateful_set: dict[str, Any]) -> str | None:
              """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
              labels = stateful_set["spec"]["selector"].get("matchLabels", {})
              is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
              return labels.get("app.kubernetes.io/instance") if is_kvraft else None
      
      
          def other_names(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
              """Yields the instances of this installation that are not the target's."""
              alias = target["owner"].partition("/")[2]
              for each in stateful_sets:
                  instance = instance_of(each)
                  # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
                  owner = each["metadata"].get("annotations", {}).get("kvraft/owner", f"{instance}/{alias}")
                  if instance and instance != target["instance"] and owner == target["owner"]:
                      yield instance
      
      
          def unchosen(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
              """Yields the values whose defaults would lock out the clients of the running release."""
              for each in stateful_sets:
                  if instance_of(each) == target["instance"]:
                      # Without the annotation, the release is of a chart in which these values gave it no auth.
                      has_auth = each["metadata"].get("annotations", {}).get("kvraft/auth") == "true"
                      enabled = {"tls": has_tls(each), "auth": has_auth}
                      yield from (f"{key}.enabled" for key in target["unchosen"] if not enabled[key])
      
      
          def running_cells(stateful_sets: list[dict[str, Any]], instance: str) -> Iterator[Cell]:
              """Yields the cells of an instance."""
              found = listed("api/v1", "pods", f"app.kubernetes.io/instance={instance}")
              pods = {each["metadata"]["name"]: each for each in found}
              for each in stateful_sets:
                  if instance_of(each) != instance:
                      continue
                  name, spec = each["metadata"]["name"], each["spec"]
                  ordinals = [ordinal for ordinal in range(1, spec["replicas"] + 1) if f"{name}-{ordinal}" in pods]
                  own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
                  with ThreadPoolExecutor(32) as pool:
                      metrics = "\n".join(pool.map(metrics_of, own.values()))
                  ready = [ordinal for ordinal, pod in own.items() if is_ready(pod)]
                  image = spec["template"]["spec"]["containers"][0]["image"]
                  yield Cell(name, spec["replicas"], has_tls(each), image, ready, metrics)
      
      
          def problems(cell: Cell, target: dict[str, Any]) -> Iterator[str]:
              """Yields the reasons why a cell cannot be changed to the target revision."""
              wanted = target["cells"].get(cell.name)
              if wanted is None:
                  # The nodes of a removed cell stay ready, but they own no shard.
                  if cell.shards or (cell.ready and cell.shards is None):
                      yield (
                          f"{cell.name} is still serving. First run `kvctl cell drain` and `kvctl cell remove`, and "
                          f"then `kubectl delete statefulset {cell.name}`"
                      )
                  return
              if wanted["pause"]:
                  is_intended = wanted["pause"] == "stop" and not target["isRollback"]
                  if 2 * len(cell.ready) > cell.replicas and not is_intended:
                      yield f"{cell.name} has a quorum, but this revision would {wanted['pause']} it"
                  return
              for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
                  yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
              if cell.replicas > 1 and cell.has_tls != target["hasTls"]:
                  yield f"nodes with and without TLS cannot reach each other, so {cell.name} needs stopped=true first"
              if (level := cell.feature_level) and level > LATEST:
                  yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
              if level and level < ROLLING_LEVEL_MIN and cell.image != target["image"]:
                  yield f"{cell.name} is at feature level {level}, so its upgrade needs stopped=true first"
              if level is None and cell.ready and cell.image != target["image"]:
                  yield (
                      f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
                      "able to reach their ops port"
                  )
      
      
          def main(target: dict[str, Any]) -> None:
              """Exits with all problems."""
              stateful_sets = listed("apis/apps/v1", "statefulsets")
              found = [
                  f"fullnameOverride cannot change, because the nodes would start without their data: set it to {name}"
                  for name in sorted(set(other_names(stateful_sets, target)))
              ]
              found += [
                  f"{value} defaults to true, but the release may run without it: set it to true or false"
                  for value in sorted(set(unchosen(stateful_sets, target)))
              ]
              for cell in running_cells(stateful_sets, target["instance"]):
                  found.extend(problems(cell, target))
              if found:
                  sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))
      
      
          if __name__ == "__main__":
              main(json.loads(os.environ["TARGET"]))
        env:
        - name: TARGET
          value: '{"cells":{"chat":{"pause":"","replicas":3}},"hasTls":true,"image":"kvraft:1.0.0","instance":"chat","isRollback":true,"owner":"chat/kvraft","unchosen":[]}'
        image: kvraft:1.0.0
        name: guard
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: chat-guard
---
# Source: kvraft/templates/guard.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: chat-pre-upgrade
  namespace: "messages"
  labels:
    app.kubernetes.io/instance: chat
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: kvraft
    app.kubernetes.io/version: 1.0.0
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        kvraft/guard: chat
      annotations:
        linkerd.io/inject: disabled
        sidecar.istio.io/inject: "false"
    spec:
      automountServiceAccountToken: true
      containers:
      - command:
        - python
        - -c
        - |
          """The guard Job: fails if its revision of the release would stop the service or split the cluster.
      
          It runs in that revision's image, before a rollback or a synchronization changes any object.
          """
      
          import json
          import os
          import re
          import ssl
          import sys
          import urllib.parse
          import urllib.request
          from collections.abc import Iterator
          from concurrent.futures import ThreadPoolExecutor
          from contextlib import closing
          from dataclasses import dataclass
          from http.client import HTTPConnection, HTTPException
          from pathlib import Path
          from typing import Any
      
          from kvraft.machine.features import LATEST
      
          ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
          TIMEOUT_S = 5.0
          ROLLING_LEVEL_MIN = 8
          """Below this feature level, an upgrade needs a stop."""
      
      
          @dataclass(frozen=True)
          class Cell:
              """A StatefulSet of the running release."""
      
              name: str
              replicas: int
              has_tls: bool
              image: str
              ready: list[int]
              """The ordinals of its ready pods."""
              metrics: str
              """Those of all pods that respond."""
      
              @property
              def shards(self) -> int | None:
                  """The number that it owns, if a pod reports it."""
                  return self._highest(r"^kvraft_cell_shards (\d+)")
      
              @property
              def feature_level(self) -> int | None:
                  """Its level, if a pod reports it."""
                  return self._highest(r'^kvraft_build_info{.*feature_level="(\d+)"')
      
              def _highest(self, pattern: str) -> int | None:
                  return max(map(int, re.findall(pattern, self.metrics, re.MULTILINE)), default=None)
      
      
          def listed(group: str, kind: str, selector: str = "") -> list[dict[str, Any]]:
              """Returns the namespace's objects of a kind. Exits if they cannot be read."""
              host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
              server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
              query = urllib.parse.urlencode({"labelSelector": selector})
              request = urllib.request.Request(
                  f"https://{server}/{group}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{kind}?{query}",
                  headers={"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"},
              )
              context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
              context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
              try:
                  with urllib.request.urlopen(request, timeout=30, context=context) as response:
                      return list(json.load(response)["items"])
              except OSError as error:
                  sys.exit(f"the release could not be checked, because its {kind} cannot be listed: {error}")
      
      
          def metrics_of(pod: dict[str, Any]) -> str:
              """Returns a node's metrics, or nothing if it does not respond."""
              if not (host := pod["status"].get("podIP")):
                  return ""
              (port,) = (
                  each["containerPort"] for each in pod["spec"]["containers"][0]["ports"] if each["name"] == "ops"
              )
              try:
                  with closing(HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
                      connection.request("GET", "/metrics")
                      return connection.getresponse().read().decode()
              except (OSError, HTTPException) as error:
                  print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
                  return ""
      
      
          def is_ready(pod: dict[str, Any]) -> bool:
              """Returns whether a pod passes its readiness probe."""
              conditions = pod["status"].get("conditions", ())
              return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
      
      
          def has_tls(stateful_set: dict[str, Any]) -> bool:
              """Returns whether a cell's nodes use TLS."""
              return any(volume["name"] == "peers" for volume in stateful_set["spec"]["template"]["spec"]["volumes"])
      
      
          def instance_of(stateful_set: dict[str, Any]) -> str | None:
              """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
              labels = stateful_set["spec"]["selector"].get("matchLabels", {})
              is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
              return labels.get("app.kubernetes.io/instance") if is_kvraft else None
      
      
          def other_names(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
              """Yields the instances of this installation that are not the target's."""
              alias = target["owner"].partition("/")[2]
              for each in stateful_sets:
                  instance = instance_of(each)
                  # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
                  owner = each["metadata"].get("annotations", {}).get("kvraft/owner", f"{instance}/{alias}")
                  if instance and instance != target["instance"] and owner == target["owner"]:
                      yield instance
      
      
          def unchosen(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
              """Yields the values whose defaults would lock out the clients of the running release."""
              for each in stateful_sets:
                  if instance_of(each) == target["instance"]:
                      # Without the annotation, the release is of a chart in which these values gave it no auth.
                      has_auth = each["metadata"].get("annotations", {}).get("kvraft/auth") == "true"
                      enabled = {"tls": has_tls(each), "auth": has_auth}
                      yield from (f"{key}.enabled" for key in target["unchosen"] if not enabled[key])
      
      
          def running_cells(stateful_sets: list[dict[str, Any]], instance: str) -> Iterator[Cell]:
              """Yields the cells of an instance."""
              found = listed("api/v1", "pods", f"app.kubernetes.io/instance={instance}")
              pods = {each["metadata"]["name"]: each for each in found}
              for each in stateful_sets:
                  if instance_of(each) != instance:
                      continue
                  name, spec = each["metadata"]["name"], each["spec"]
                  ordinals = [ordinal for ordinal in range(1, spec["replicas"] + 1) if f"{name}-{ordinal}" in pods]
                  own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
                  with ThreadPoolExecutor(32) as pool:
                      metrics = "\n".join(pool.map(metrics_of, own.values()))
                  ready = [ordinal for ordinal, pod in own.items() if is_ready(pod)]
                  image = spec["template"]["spec"]["containers"][0]["image"]
                  yield Cell(name, spec["replicas"], has_tls(each), image, ready, metrics)
      
      
          def problems(cell: Cell, target: dict[str, Any]) -> Iterator[str]:
              """Yields the reasons why a cell cannot be changed to the target revision."""
              wanted = target["cells"].get(cell.name)
              if wanted is None:
                  # The nodes of a removed cell stay ready, but they own no shard.
                  if cell.shards or (cell.ready and cell.shards is None):
                      yield (
                          f"{cell.name} is still serving. First run `kvctl cell drain` and `kvctl cell remove`, and "
                          f"then `kubectl delete statefulset {cell.name}`"
                      )
                  return
              if wanted["pause"]:
                  is_intended = wanted["pause"] == "stop" and not target["isRollback"]
                  if 2 * len(cell.ready) > cell.replicas and not is_intended:
                      yield f"{cell.name} has a quorum, but this revision would {wanted['pause']} it"
                  return
              for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
                  yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
              if cell.replicas > 1 and cell.has_tls != target["hasTls"]:
                  yield f"nodes with and without TLS cannot reach each other, so {cell.name} needs stopped=true first"
              if (level := cell.feature_level) and level > LATEST:
                  yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
              if level and level < ROLLING_LEVEL_MIN and cell.image != target["image"]:
                  yield f"{cell.name} is at feature level {level}, so its upgrade needs stopped=true first"
              if level is None and cell.ready and cell.image != target["image"]:
                  yield (
                      f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
                      "able to reach their ops port"
                  )
      
      
          def main(target: dict[str, Any]) -> None:
              """Exits with all problems."""
              stateful_sets = listed("apis/apps/v1", "statefulsets")
              found = [
                  f"fullnameOverride cannot change, because the nodes would start without their data: set it to {name}"
                  for name in sorted(set(other_names(stateful_sets, target)))
              ]
              found += [
                  f"{value} defaults to true, but the release may run without it: set it to true or false"
                  for value in sorted(set(unchosen(stateful_sets, target)))
              ]
              for cell in running_cells(stateful_sets, target["instance"]):
                  found.extend(problems(cell, target))
              if found:
                  sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))
      
      
          if __name__ == "__main__":
              main(json.loads(os.environ["TARGET"]))
        env:
        - name: TARGET
          value: '{"cells":{"chat":{"pause":"","replicas":3}},"hasTls":true,"image":"kvraft:1.0.0","instance":"chat","isRollback":false,"owner":"chat/kvraft","unchosen":["tls","auth"]}'
        image: kvraft:1.0.0
        name: guard
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: chat-guard

