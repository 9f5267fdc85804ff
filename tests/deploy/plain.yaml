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
  annotations: # for the guard Job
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
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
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
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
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
  - {"apiGroups":["batch"],"resourceNames":["chat-recover","chat-restore"],"resources":["jobs"],"verbs":["get"]}
  - {"apiGroups":[""],"resourceNames":["chat-config"],"resources":["secrets"],"verbs":["get"]}
  - {"apiGroups":["batch"],"resources":["jobs"],"verbs":["list"]}
  - {"apiGroups":[""],"resources":["pods"],"verbs":["list"]}
  - {"apiGroups":["apps"],"resources":["statefulsets"],"verbs":["list"]}
---
# Source: kvraft/templates/guard.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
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
          es256 = jwt.get_algorithm_by_name("ES256")
          key = jwt.PyJWK(es256.to_jwk(es256.prepare_key(os.environ["SIGNING_KEY"]), as_dict=True))
          return jwt.encode(claims_with_times, key, "ES256", headers={"kid": "1"})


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
    helm.sh/hook-weight: "0"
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
          """The guard Job: fails if its revision of the release would lose data, stop the service or split the cluster.
      
          It runs in that revision's image, before an installation, upgrade, rollback or synchronization changes any
          object. templates/guard.yaml describes the revision, which is called the target here.
          """
      
          import json
          import os
          import re
          import sys
          from collections.abc import Iterator
          from concurrent.futures import ThreadPoolExecutor
          from contextlib import closing
          from dataclasses import dataclass
          from http.client import HTTPConnection, HTTPException
          from typing import Any
      
          from kvraft.machine.features import LATEST
          from kvraft.version import __version__
      
          """The Jobs' client of the Kubernetes API. The chart puts this file in the place of a script's import of it.
      
          An object is named KIND/NAME, in the Job's namespace. A request that fails for good ends the Job.
          """
      
          import json
          import os
          import ssl
          import sys
          import time
          import urllib.parse
          from contextlib import closing
          from dataclasses import dataclass
          from http import HTTPStatus
          from http.client import HTTPException, HTTPSConnection
          from pathlib import Path
          from typing import Any
      
          Object = dict[str, Any]
      
          _ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
          _GROUPS = {"StatefulSet": "apis/apps/v1", "Deployment": "apis/apps/v1", "Job": "apis/batch/v1"}
          _SILENCE_S = 20
          """The timeout of each socket operation."""
          _RETRY_S = 120
          """How long a request is retried. Helm waits 5 minutes for a hook."""
          _BACKOFF_MAX_S = 8.0
      
      
          @dataclass
          class _RequestError(Exception):
              """A failed request. Only a response with a Status object has a `reason`."""
      
              message: str
              is_transient: bool
              reason: str = ""
              retry_after_s: int = 0
      
      
          def get(kind: str, name: str) -> Object | None:
              """Returns an object, or None if it does not exist."""
              return _request("GET", f"{_collection(kind)}/{name}", tolerated="NotFound")
      
      
          def select(kind: str, labels: str = "") -> list[Object]:
              """Returns the objects that match a label selector. Without a `limit`, the server sends them all."""
              found = _request("GET", f"{_collection(kind)}?{urllib.parse.urlencode({'labelSelector': labels})}")
              assert found is not None
              return list(found["items"])
      
      
          def create(item: Object) -> None:
              """Creates an object unless it exists, which it may also do because a response was lost."""
              _request("POST", _collection(item["kind"]), item, tolerated="AlreadyExists")
      
      
          def apply_scale(deployment: str, replicas: int, manager: str) -> None:
              """Sets the number of a Deployment's pods by server-side apply."""
              scale = {
                  "apiVersion": "autoscaling/v1",
                  "kind": "Scale",
                  "metadata": {"name": deployment},
                  "spec": {"replicas": replicas},
              }
              _request("PATCH", f"{_collection('Deployment')}/{deployment}/scale?fieldManager={manager}", scale)
      
      
          def _collection(kind: str) -> str:
              namespace = (_ACCOUNT / "namespace").read_text().strip()
              return f"/{_GROUPS.get(kind, 'api/v1')}/namespaces/{namespace}/{kind.lower()}s"
      
      
          def _request(method: str, path: str, body: Object | None = None, *, tolerated: str = "") -> Object | None:
              """Returns the response, or None for a failure with the tolerated reason. Retries transient failures."""
              deadline_s, backoff_s = time.monotonic() + _RETRY_S, 0.25
              while True:
                  try:
                      return _attempt(method, path, body)
                  except _RequestError as error:
                      if tolerated and error.reason == tolerated:
                          return None
                      delay_s = max(backoff_s, error.retry_after_s)
                      if not error.is_transient or time.monotonic() + delay_s > deadline_s:
                          sys.exit(f"{method} {path} failed: {error.message}")
                      print(f"retrying {method} {path} in {delay_s:g} s: {error.message}", flush=True)
                  time.sleep(delay_s)
                  backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)
      
      
          def _attempt(method: str, path: str, body: Object | None) -> Object:
              """Sends a request once, and returns the response. Raises _RequestError."""
              headers = {
                  # The kubelet rotates the token, so it is read each time.
                  "Authorization": f"Bearer {(_ACCOUNT / 'token').read_text().strip()}",
                  "Accept": "application/json",
                  "Content-Type": "application/apply-patch+yaml" if method == "PATCH" else "application/json",
              }
              context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
              context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
              host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
              try:
                  # Unlike urllib, this takes a bare IPv6 address, and sends the token to no proxy or redirect.
                  with closing(HTTPSConnection(host, port, timeout=_SILENCE_S, context=context)) as connection:
                      connection.request(method, path, None if body is None else json.dumps(body), headers)
                      response = connection.getresponse()
                      text = response.read().decode(errors="replace")
                  if response.status < HTTPStatus.MULTIPLE_CHOICES:
                      return dict(json.loads(text))
              except ssl.SSLCertVerificationError as error:
                  raise _RequestError(str(error), is_transient=False) from error
              except (OSError, HTTPException, json.JSONDecodeError) as error:
                  raise _RequestError(repr(error), is_transient=True) from error
              raise _error_of(response.status, text, response.getheader("Retry-After", ""))
      
      
          def _error_of(code: int, text: str, retry_after: str) -> _RequestError:
              """Reads an error response. The server's rate limiter and proxies send no Status object."""
              try:
                  body = dict(json.loads(text))
              except (TypeError, ValueError):
                  body = {}
              status = body if body.get("kind") == "Status" else {}
              reason = status.get("reason", "")
              causes = {each.get("reason") for each in status.get("details", {}).get("causes", ())}
              # A quota's counter can be changed concurrently, whereas another manager keeps its field.
              is_race = reason == "Conflict" and "FieldManagerConflict" not in causes
              is_unavailable = code == HTTPStatus.TOO_MANY_REQUESTS or code >= HTTPStatus.INTERNAL_SERVER_ERROR
              return _RequestError(
                  f"{code} {status.get('message', text.strip())}",
                  is_transient=is_race or is_unavailable,
                  reason=reason,
                  retry_after_s=int(retry_after) if retry_after.isdecimal() else 0,
              )
      
      
          Target = dict[str, Any]
          Version = tuple[int, ...]
      
          METRICS_TIMEOUT_S = 5.0
          ROLLING_LEVEL_MIN = 8
          ROLLING_VERSION_MIN = (0, 9, 0)
          """Below this version or that feature level, an upgrade needs a stop."""
          RECORDING_VERSION_MIN = (1, 0, 0)
          """From this version, the chart records every generated key in a ConfigMap."""
          WITH_A_STOP = "Upgrade with these values and stopped=true, and then without stopped"
      
      
          @dataclass(frozen=True)
          class Cell:
              """A StatefulSet of the running release."""
      
              manifest: Object
              ready: list[int]
              """The ordinals of its ready pods."""
              metrics: str
              """Those of all pods that respond."""
      
              @property
              def name(self) -> str:
                  return str(self.manifest["metadata"]["name"])
      
              @property
              def replicas(self) -> int:
                  return int(self.manifest["spec"]["replicas"])
      
              @property
              def pod(self) -> Object:
                  """The spec of its pods."""
                  return dict(self.manifest["spec"]["template"]["spec"])
      
              @property
              def version(self) -> Version:
                  """That of its chart. If a tool has replaced that label, it counts as this image's version."""
                  label = self.manifest["metadata"].get("labels", {}).get("app.kubernetes.io/version", "")
                  return parse_version(label if re.match(r"\d+\.\d+\.\d+", label) else __version__)
      
              @property
              def has_tls(self) -> bool:
                  return any(volume["name"] == "peers" for volume in self.pod["volumes"])
      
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
      
      
          def parse_version(text: str) -> Version:
              """Returns the major, minor and patch numbers."""
              return tuple(map(int, re.findall(r"\d+", text)[:3]))
      
      
          def annotation(item: Object, name: str) -> str:
              """Returns an annotation, or an empty string."""
              return str(item["metadata"].get("annotations", {}).get(name, ""))
      
      
          def node_container(pod_spec: Object) -> Object:
              """Returns the node's container. A service mesh can put its own first."""
              return dict(next(each for each in pod_spec["containers"] if each["name"] == "kvraft"))
      
      
          def metrics_of(pod: Object) -> str:
              """Returns a node's metrics, or an empty string if it does not respond."""
              if not (host := pod["status"].get("podIP")):
                  return ""
              (port,) = (
                  each["containerPort"] for each in node_container(pod["spec"])["ports"] if each["name"] == "ops"
              )
              try:
                  with closing(HTTPConnection(host, port, timeout=METRICS_TIMEOUT_S)) as connection:
                      connection.request("GET", "/metrics")
                      return connection.getresponse().read().decode()
              except (OSError, HTTPException) as error:
                  print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
                  return ""
      
      
          def is_ready(pod: Object) -> bool:
              """Returns whether a pod passes its readiness probe."""
              conditions = pod["status"].get("conditions", ())
              return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
      
      
          def has_succeeded(job: Object) -> bool:
              """Returns whether a Job's pod has exited with 0."""
              return bool(job["status"].get("succeeded"))
      
      
          def has_auth(cell: Cell) -> bool:
              """Returns whether the chart has enabled auth. Up to 0.9.0, only the nodes' configuration shows that."""
              if recorded := annotation(cell.manifest, "kvraft/auth"):
                  return recorded == "true"
              config = get("Secret", f"{cell.name}-config") or {}
              return "initial-auth.json" in config.get("data", {})
      
      
          def instance_of(stateful_set: Object) -> str | None:
              """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
              labels = stateful_set["spec"]["selector"].get("matchLabels", {})
              is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
              return labels.get("app.kubernetes.io/instance") if is_kvraft else None
      
      
          def running_cells(stateful_sets: list[Object], instance: str) -> Iterator[Cell]:
              """Yields the cells of an instance."""
              found = select("Pod", f"app.kubernetes.io/instance={instance}")
              pods = {each["metadata"]["name"]: each for each in found}
              for each in stateful_sets:
                  if instance_of(each) != instance:
                      continue
                  name, replicas = each["metadata"]["name"], each["spec"]["replicas"]
                  ordinals = [ordinal for ordinal in range(1, replicas + 1) if f"{name}-{ordinal}" in pods]
                  own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
                  with ThreadPoolExecutor(32) as pool:
                      metrics = "\n".join(pool.map(metrics_of, own.values()))
                  yield Cell(each, [ordinal for ordinal, pod in own.items() if is_ready(pod)], metrics)
      
      
          def check_name(stateful_sets: list[Object], target: Target) -> Iterator[str]:
              """Yields a problem if this installation runs under another name, and so has other volumes."""
              alias = target["owner"].partition("/")[2]
              for each in stateful_sets:
                  instance = instance_of(each)
                  # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
                  owner = annotation(each, "kvraft/owner") or f"{instance}/{alias}"
                  if instance and instance != target["instance"] and owner == target["owner"]:
                      yield (
                          "fullnameOverride cannot change, because the nodes would start without their data: "
                          f"set it to {instance}"
                      )
      
      
          def check_defaults(first: Cell, target: Target) -> Iterator[str]:
              """Yields a problem if the default of TLS or auth would lock out the clients of the running release."""
              enabled = {"tls": first.has_tls, "auth": has_auth(first)}
              if lacking := [f"{key}.enabled" for key in target["unchosen"] if not enabled[key]]:
                  kept, secured = (",".join(f"{each}={value}" for each in lacking) for value in ("false", "true"))
                  stop = ",stopped=true, and then stopped=false" if "tls.enabled" in lacking else ""
                  yield (
                      f"{first.name} runs without {' and '.join(lacking)}, whose default is true. To keep it so, set "
                      f"{kept}. To secure it, give your clients credentials, and set {secured}{stop}"
                  )
      
      
          def has_existed(secret: str, first: Cell | None, instance: str) -> bool:
              """Returns whether a missing key was once generated. `first` is cell 0, unless it is not installed."""
              if get("ConfigMap", secret):
                  return True
              if first is None:
                  return False
              jobs = [each for each in select("Job", f"kvraft/setup={instance}") if secret in json.dumps(each["spec"])]
              if any(map(has_succeeded, jobs)):
                  return True
              is_mounted = json.dumps(secret) in json.dumps(first.pod)
              # Until a setup Job has succeeded, the nodes wait for a Secret that has never existed.
              may_be_unrecorded = first.version < RECORDING_VERSION_MIN and not jobs
              return is_mounted and (bool(first.ready) or may_be_unrecorded)
      
      
          def check_keys(first: Cell | None, target: Target) -> Iterator[str]:
              """Yields a problem for each generated key that has been deleted."""
              for secret, error_if_lost in target["keys"].items():
                  if not get("Secret", secret) and has_existed(secret, first, target["instance"]):
                      yield error_if_lost
      
      
          def check_removal(cell: Cell) -> Iterator[str]:
              """Yields a problem if a cell that the target lacks may still serve. A removed cell stays ready."""
              if cell.ready or cell.shards:
                  yield (
                      f"{cell.name} is still serving. Before you lower cells, run `kvctl cell drain` and "
                      f"`kvctl cell remove`, and then `kubectl delete statefulset {cell.name}`"
                  )
      
      
          def check_stop(cell: Cell, action: str, target: Target) -> Iterator[str]:
              """Yields a problem if the target would stop a working cell by accident."""
              is_intended = action == "stop" and not target["isRollback"]
              has_quorum = 2 * len(cell.ready) > cell.replicas
              if has_quorum and not is_intended:
                  yield f"{cell.name} has a quorum, but this revision would {action} it"
      
      
          def check_restart(cell: Cell, wanted: Target, target: Target) -> Iterator[str]:
              """Yields the reasons why a running cell cannot reach the target one pod at a time."""
              for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
                  yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
              if cell.replicas == 1:
                  return
              if cell.has_tls != target["hasTls"]:
                  yield (
                      f"nodes with and without TLS cannot reach each other, so all must restart together. {WITH_A_STOP}"
                  )
              is_changed = annotation(cell.manifest, "kvraft/template") != wanted["template"]
              # A rollback can return to the template that the pods still have.
              if is_changed and not cell.ready and not target["isRollback"]:
                  yield f"no node of {cell.name} is ready, so a rolling restart cannot finish. {WITH_A_STOP}"
      
      
          def check_image(cell: Cell, target: Target) -> Iterator[str]:
              """Yields a problem if this image cannot join a running cell."""
              level, is_changed = cell.feature_level, node_container(cell.pod)["image"] != target["image"]
              if cell.version < ROLLING_VERSION_MIN or (is_changed and level and level < ROLLING_LEVEL_MIN):
                  yield f"{cell.name} is so old that it has no rolling upgrade. {WITH_A_STOP}, and finalize"
              elif level and level > LATEST:
                  yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
              elif level is None and is_changed and cell.ready and parse_version(__version__) <= cell.version:
                  yield (
                      f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
                      "able to reach their ops port"
                  )
      
      
          def check_cell(cell: Cell, target: Target) -> Iterator[str]:
              """Yields the reasons why an installed cell cannot be changed to the target."""
              wanted = target["cells"].get(cell.name)
              if wanted is None:
                  yield from check_removal(cell)
              elif wanted["action"] != "run":
                  yield from check_stop(cell, wanted["action"], target)
              elif cell.replicas:
                  yield from check_restart(cell, wanted, target)
                  yield from check_image(cell, target)
      
      
          def check_data_jobs(name: str, action: str) -> Iterator[str]:
              """Yields a problem if a stopped cell would continue after a restore or recovery that did not succeed."""
              restore, recovery = (get("Job", f"{name}-{role}") for role in ("restore", "recover"))
              starts_early = action == "run" and restore and not has_succeeded(restore)
              if starts_early or (action != "stop" and restore and restore["status"].get("failed")):
                  yield f"job/{name}-restore has not succeeded. To try again, set stopped=true first"
              if action == "run" and recovery and not has_succeeded(recovery):
                  yield f"job/{name}-recover has not succeeded: read its log. To try again or to give up, delete it"
      
      
          def check_dry_runs(instance: str) -> Iterator[str]:
              """Yields a problem for each test of a restore that has not succeeded."""
              for job in select("Job", f"kvraft/dry-run={instance}"):
                  if not has_succeeded(job):
                      yield (
                          f"job/{job['metadata']['name']} has not succeeded, so the restore may fail too: read its "
                          "log, and repeat the dry run"
                      )
      
      
          def check_volumes(name: str, installed: Cell | None, target: Target) -> Iterator[str]:
              """Yields the steps of a cell's restore or recovery that are out of order."""
              wanted = target["cells"][name]
              if installed and installed.replicas == 0:
                  yield from check_data_jobs(name, wanted["action"])
              elif wanted["action"] == "stop" and wanted["isDryRun"]:
                  yield from check_dry_runs(target["instance"])
              for claim in wanted["obsoleteClaims"]:
                  if get("PersistentVolumeClaim", claim):
                      yield (
                          f"the claim {claim} must be deleted first, because its data belongs to the earlier cluster "
                          "(docs/operating/kubernetes-recovery.md)"
                      )
      
      
          def problems(target: Target) -> Iterator[str]:
              """Yields the reasons why the release cannot be changed to the target."""
              stateful_sets = select("StatefulSet")
              cells = {each.name: each for each in running_cells(stateful_sets, target["instance"])}
              first = cells.get(target["firstCell"])
              yield from check_name(stateful_sets, target)
              if first and not target["isRollback"]:
                  yield from check_defaults(first, target)
              yield from check_keys(first, target)
              for cell in cells.values():
                  yield from check_cell(cell, target)
              for name in target["cells"]:
                  yield from check_volumes(name, cells.get(name), target)
      
      
          def main(target: Target) -> None:
              """Exits with all problems, each named once."""
              if found := dict.fromkeys(problems(target)):
                  sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))
      
      
          if __name__ == "__main__":
              main(json.loads(os.environ["TARGET"]))
        env:
        - name: TARGET
          value: '{"cells":{"chat":{"action":"run","isDryRun":false,"obsoleteClaims":[],"replicas":3,"template":"508a939ea00b789e8940007e79a4d1da4aaef49b9416b299bc5db8ba82518332"}},"firstCell":"chat","hasTls":true,"image":"kvraft:1.0.0","instance":"chat","isRollback":true,"keys":{},"owner":"chat/kvraft","unchosen":["tls","auth"]}'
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
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "0"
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
          """The guard Job: fails if its revision of the release would lose data, stop the service or split the cluster.
      
          It runs in that revision's image, before an installation, upgrade, rollback or synchronization changes any
          object. templates/guard.yaml describes the revision, which is called the target here.
          """
      
          import json
          import os
          import re
          import sys
          from collections.abc import Iterator
          from concurrent.futures import ThreadPoolExecutor
          from contextlib import closing
          from dataclasses import dataclass
          from http.client import HTTPConnection, HTTPException
          from typing import Any
      
          from kvraft.machine.features import LATEST
          from kvraft.version import __version__
      
          """The Jobs' client of the Kubernetes API. The chart puts this file in the place of a script's import of it.
      
          An object is named KIND/NAME, in the Job's namespace. A request that fails for good ends the Job.
          """
      
          import json
          import os
          import ssl
          import sys
          import time
          import urllib.parse
          from contextlib import closing
          from dataclasses import dataclass
          from http import HTTPStatus
          from http.client import HTTPException, HTTPSConnection
          from pathlib import Path
          from typing import Any
      
          Object = dict[str, Any]
      
          _ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
          _GROUPS = {"StatefulSet": "apis/apps/v1", "Deployment": "apis/apps/v1", "Job": "apis/batch/v1"}
          _SILENCE_S = 20
          """The timeout of each socket operation."""
          _RETRY_S = 120
          """How long a request is retried. Helm waits 5 minutes for a hook."""
          _BACKOFF_MAX_S = 8.0
      
      
          @dataclass
          class _RequestError(Exception):
              """A failed request. Only a response with a Status object has a `reason`."""
      
              message: str
              is_transient: bool
              reason: str = ""
              retry_after_s: int = 0
      
      
          def get(kind: str, name: str) -> Object | None:
              """Returns an object, or None if it does not exist."""
              return _request("GET", f"{_collection(kind)}/{name}", tolerated="NotFound")
      
      
          def select(kind: str, labels: str = "") -> list[Object]:
              """Returns the objects that match a label selector. Without a `limit`, the server sends them all."""
              found = _request("GET", f"{_collection(kind)}?{urllib.parse.urlencode({'labelSelector': labels})}")
              assert found is not None
              return list(found["items"])
      
      
          def create(item: Object) -> None:
              """Creates an object unless it exists, which it may also do because a response was lost."""
              _request("POST", _collection(item["kind"]), item, tolerated="AlreadyExists")
      
      
          def apply_scale(deployment: str, replicas: int, manager: str) -> None:
              """Sets the number of a Deployment's pods by server-side apply."""
              scale = {
                  "apiVersion": "autoscaling/v1",
                  "kind": "Scale",
                  "metadata": {"name": deployment},
                  "spec": {"replicas": replicas},
              }
              _request("PATCH", f"{_collection('Deployment')}/{deployment}/scale?fieldManager={manager}", scale)
      
      
          def _collection(kind: str) -> str:
              namespace = (_ACCOUNT / "namespace").read_text().strip()
              return f"/{_GROUPS.get(kind, 'api/v1')}/namespaces/{namespace}/{kind.lower()}s"
      
      
          def _request(method: str, path: str, body: Object | None = None, *, tolerated: str = "") -> Object | None:
              """Returns the response, or None for a failure with the tolerated reason. Retries transient failures."""
              deadline_s, backoff_s = time.monotonic() + _RETRY_S, 0.25
              while True:
                  try:
                      return _attempt(method, path, body)
                  except _RequestError as error:
                      if tolerated and error.reason == tolerated:
                          return None
                      delay_s = max(backoff_s, error.retry_after_s)
                      if not error.is_transient or time.monotonic() + delay_s > deadline_s:
                          sys.exit(f"{method} {path} failed: {error.message}")
                      print(f"retrying {method} {path} in {delay_s:g} s: {error.message}", flush=True)
                  time.sleep(delay_s)
                  backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)
      
      
          def _attempt(method: str, path: str, body: Object | None) -> Object:
              """Sends a request once, and returns the response. Raises _RequestError."""
              headers = {
                  # The kubelet rotates the token, so it is read each time.
                  "Authorization": f"Bearer {(_ACCOUNT / 'token').read_text().strip()}",
                  "Accept": "application/json",
                  "Content-Type": "application/apply-patch+yaml" if method == "PATCH" else "application/json",
              }
              context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
              context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
              host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
              try:
                  # Unlike urllib, this takes a bare IPv6 address, and sends the token to no proxy or redirect.
                  with closing(HTTPSConnection(host, port, timeout=_SILENCE_S, context=context)) as connection:
                      connection.request(method, path, None if body is None else json.dumps(body), headers)
                      response = connection.getresponse()
                      text = response.read().decode(errors="replace")
                  if response.status < HTTPStatus.MULTIPLE_CHOICES:
                      return dict(json.loads(text))
              except ssl.SSLCertVerificationError as error:
                  raise _RequestError(str(error), is_transient=False) from error
              except (OSError, HTTPException, json.JSONDecodeError) as error:
                  raise _RequestError(repr(error), is_transient=True) from error
              raise _error_of(response.status, text, response.getheader("Retry-After", ""))
      
      
          def _error_of(code: int, text: str, retry_after: str) -> _RequestError:
              """Reads an error response. The server's rate limiter and proxies send no Status object."""
              try:
                  body = dict(json.loads(text))
              except (TypeError, ValueError):
                  body = {}
              status = body if body.get("kind") == "Status" else {}
              reason = status.get("reason", "")
              causes = {each.get("reason") for each in status.get("details", {}).get("causes", ())}
              # A quota's counter can be changed concurrently, whereas another manager keeps its field.
              is_race = reason == "Conflict" and "FieldManagerConflict" not in causes
              is_unavailable = code == HTTPStatus.TOO_MANY_REQUESTS or code >= HTTPStatus.INTERNAL_SERVER_ERROR
              return _RequestError(
                  f"{code} {status.get('message', text.strip())}",
                  is_transient=is_race or is_unavailable,
                  reason=reason,
                  retry_after_s=int(retry_after) if retry_after.isdecimal() else 0,
              )
      
      
          Target = dict[str, Any]
          Version = tuple[int, ...]
      
          METRICS_TIMEOUT_S = 5.0
          ROLLING_LEVEL_MIN = 8
          ROLLING_VERSION_MIN = (0, 9, 0)
          """Below this version or that feature level, an upgrade needs a stop."""
          RECORDING_VERSION_MIN = (1, 0, 0)
          """From this version, the chart records every generated key in a ConfigMap."""
          WITH_A_STOP = "Upgrade with these values and stopped=true, and then without stopped"
      
      
          @dataclass(frozen=True)
          class Cell:
              """A StatefulSet of the running release."""
      
              manifest: Object
              ready: list[int]
              """The ordinals of its ready pods."""
              metrics: str
              """Those of all pods that respond."""
      
              @property
              def name(self) -> str:
                  return str(self.manifest["metadata"]["name"])
      
              @property
              def replicas(self) -> int:
                  return int(self.manifest["spec"]["replicas"])
      
              @property
              def pod(self) -> Object:
                  """The spec of its pods."""
                  return dict(self.manifest["spec"]["template"]["spec"])
      
              @property
              def version(self) -> Version:
                  """That of its chart. If a tool has replaced that label, it counts as this image's version."""
                  label = self.manifest["metadata"].get("labels", {}).get("app.kubernetes.io/version", "")
                  return parse_version(label if re.match(r"\d+\.\d+\.\d+", label) else __version__)
      
              @property
              def has_tls(self) -> bool:
                  return any(volume["name"] == "peers" for volume in self.pod["volumes"])
      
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
      
      
          def parse_version(text: str) -> Version:
              """Returns the major, minor and patch numbers."""
              return tuple(map(int, re.findall(r"\d+", text)[:3]))
      
      
          def annotation(item: Object, name: str) -> str:
              """Returns an annotation, or an empty string."""
              return str(item["metadata"].get("annotations", {}).get(name, ""))
      
      
          def node_container(pod_spec: Object) -> Object:
              """Returns the node's container. A service mesh can put its own first."""
              return dict(next(each for each in pod_spec["containers"] if each["name"] == "kvraft"))
      
      
          def metrics_of(pod: Object) -> str:
              """Returns a node's metrics, or an empty string if it does not respond."""
              if not (host := pod["status"].get("podIP")):
                  return ""
              (port,) = (
                  each["containerPort"] for each in node_container(pod["spec"])["ports"] if each["name"] == "ops"
              )
              try:
                  with closing(HTTPConnection(host, port, timeout=METRICS_TIMEOUT_S)) as connection:
                      connection.request("GET", "/metrics")
                      return connection.getresponse().read().decode()
              except (OSError, HTTPException) as error:
                  print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
                  return ""
      
      
          def is_ready(pod: Object) -> bool:
              """Returns whether a pod passes its readiness probe."""
              conditions = pod["status"].get("conditions", ())
              return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
      
      
          def has_succeeded(job: Object) -> bool:
              """Returns whether a Job's pod has exited with 0."""
              return bool(job["status"].get("succeeded"))
      
      
          def has_auth(cell: Cell) -> bool:
              """Returns whether the chart has enabled auth. Up to 0.9.0, only the nodes' configuration shows that."""
              if recorded := annotation(cell.manifest, "kvraft/auth"):
                  return recorded == "true"
              config = get("Secret", f"{cell.name}-config") or {}
              return "initial-auth.json" in config.get("data", {})
      
      
          def instance_of(stateful_set: Object) -> str | None:
              """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
              labels = stateful_set["spec"]["selector"].get("matchLabels", {})
              is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
              return labels.get("app.kubernetes.io/instance") if is_kvraft else None
      
      
          def running_cells(stateful_sets: list[Object], instance: str) -> Iterator[Cell]:
              """Yields the cells of an instance."""
              found = select("Pod", f"app.kubernetes.io/instance={instance}")
              pods = {each["metadata"]["name"]: each for each in found}
              for each in stateful_sets:
                  if instance_of(each) != instance:
                      continue
                  name, replicas = each["metadata"]["name"], each["spec"]["replicas"]
                  ordinals = [ordinal for ordinal in range(1, replicas + 1) if f"{name}-{ordinal}" in pods]
                  own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
                  with ThreadPoolExecutor(32) as pool:
                      metrics = "\n".join(pool.map(metrics_of, own.values()))
                  yield Cell(each, [ordinal for ordinal, pod in own.items() if is_ready(pod)], metrics)
      
      
          def check_name(stateful_sets: list[Object], target: Target) -> Iterator[str]:
              """Yields a problem if this installation runs under another name, and so has other volumes."""
              alias = target["owner"].partition("/")[2]
              for each in stateful_sets:
                  instance = instance_of(each)
                  # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
                  owner = annotation(each, "kvraft/owner") or f"{instance}/{alias}"
                  if instance and instance != target["instance"] and owner == target["owner"]:
                      yield (
                          "fullnameOverride cannot change, because the nodes would start without their data: "
                          f"set it to {instance}"
                      )
      
      
          def check_defaults(first: Cell, target: Target) -> Iterator[str]:
              """Yields a problem if the default of TLS or auth would lock out the clients of the running release."""
              enabled = {"tls": first.has_tls, "auth": has_auth(first)}
              if lacking := [f"{key}.enabled" for key in target["unchosen"] if not enabled[key]]:
                  kept, secured = (",".join(f"{each}={value}" for each in lacking) for value in ("false", "true"))
                  stop = ",stopped=true, and then stopped=false" if "tls.enabled" in lacking else ""
                  yield (
                      f"{first.name} runs without {' and '.join(lacking)}, whose default is true. To keep it so, set "
                      f"{kept}. To secure it, give your clients credentials, and set {secured}{stop}"
                  )
      
      
          def has_existed(secret: str, first: Cell | None, instance: str) -> bool:
              """Returns whether a missing key was once generated. `first` is cell 0, unless it is not installed."""
              if get("ConfigMap", secret):
                  return True
              if first is None:
                  return False
              jobs = [each for each in select("Job", f"kvraft/setup={instance}") if secret in json.dumps(each["spec"])]
              if any(map(has_succeeded, jobs)):
                  return True
              is_mounted = json.dumps(secret) in json.dumps(first.pod)
              # Until a setup Job has succeeded, the nodes wait for a Secret that has never existed.
              may_be_unrecorded = first.version < RECORDING_VERSION_MIN and not jobs
              return is_mounted and (bool(first.ready) or may_be_unrecorded)
      
      
          def check_keys(first: Cell | None, target: Target) -> Iterator[str]:
              """Yields a problem for each generated key that has been deleted."""
              for secret, error_if_lost in target["keys"].items():
                  if not get("Secret", secret) and has_existed(secret, first, target["instance"]):
                      yield error_if_lost
      
      
          def check_removal(cell: Cell) -> Iterator[str]:
              """Yields a problem if a cell that the target lacks may still serve. A removed cell stays ready."""
              if cell.ready or cell.shards:
                  yield (
                      f"{cell.name} is still serving. Before you lower cells, run `kvctl cell drain` and "
                      f"`kvctl cell remove`, and then `kubectl delete statefulset {cell.name}`"
                  )
      
      
          def check_stop(cell: Cell, action: str, target: Target) -> Iterator[str]:
              """Yields a problem if the target would stop a working cell by accident."""
              is_intended = action == "stop" and not target["isRollback"]
              has_quorum = 2 * len(cell.ready) > cell.replicas
              if has_quorum and not is_intended:
                  yield f"{cell.name} has a quorum, but this revision would {action} it"
      
      
          def check_restart(cell: Cell, wanted: Target, target: Target) -> Iterator[str]:
              """Yields the reasons why a running cell cannot reach the target one pod at a time."""
              for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
                  yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
              if cell.replicas == 1:
                  return
              if cell.has_tls != target["hasTls"]:
                  yield (
                      f"nodes with and without TLS cannot reach each other, so all must restart together. {WITH_A_STOP}"
                  )
              is_changed = annotation(cell.manifest, "kvraft/template") != wanted["template"]
              # A rollback can return to the template that the pods still have.
              if is_changed and not cell.ready and not target["isRollback"]:
                  yield f"no node of {cell.name} is ready, so a rolling restart cannot finish. {WITH_A_STOP}"
      
      
          def check_image(cell: Cell, target: Target) -> Iterator[str]:
              """Yields a problem if this image cannot join a running cell."""
              level, is_changed = cell.feature_level, node_container(cell.pod)["image"] != target["image"]
              if cell.version < ROLLING_VERSION_MIN or (is_changed and level and level < ROLLING_LEVEL_MIN):
                  yield f"{cell.name} is so old that it has no rolling upgrade. {WITH_A_STOP}, and finalize"
              elif level and level > LATEST:
                  yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
              elif level is None and is_changed and cell.ready and parse_version(__version__) <= cell.version:
                  yield (
                      f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
                      "able to reach their ops port"
                  )
      
      
          def check_cell(cell: Cell, target: Target) -> Iterator[str]:
              """Yields the reasons why an installed cell cannot be changed to the target."""
              wanted = target["cells"].get(cell.name)
              if wanted is None:
                  yield from check_removal(cell)
              elif wanted["action"] != "run":
                  yield from check_stop(cell, wanted["action"], target)
              elif cell.replicas:
                  yield from check_restart(cell, wanted, target)
                  yield from check_image(cell, target)
      
      
          def check_data_jobs(name: str, action: str) -> Iterator[str]:
              """Yields a problem if a stopped cell would continue after a restore or recovery that did not succeed."""
              restore, recovery = (get("Job", f"{name}-{role}") for role in ("restore", "recover"))
              starts_early = action == "run" and restore and not has_succeeded(restore)
              if starts_early or (action != "stop" and restore and restore["status"].get("failed")):
                  yield f"job/{name}-restore has not succeeded. To try again, set stopped=true first"
              if action == "run" and recovery and not has_succeeded(recovery):
                  yield f"job/{name}-recover has not succeeded: read its log. To try again or to give up, delete it"
      
      
          def check_dry_runs(instance: str) -> Iterator[str]:
              """Yields a problem for each test of a restore that has not succeeded."""
              for job in select("Job", f"kvraft/dry-run={instance}"):
                  if not has_succeeded(job):
                      yield (
                          f"job/{job['metadata']['name']} has not succeeded, so the restore may fail too: read its "
                          "log, and repeat the dry run"
                      )
      
      
          def check_volumes(name: str, installed: Cell | None, target: Target) -> Iterator[str]:
              """Yields the steps of a cell's restore or recovery that are out of order."""
              wanted = target["cells"][name]
              if installed and installed.replicas == 0:
                  yield from check_data_jobs(name, wanted["action"])
              elif wanted["action"] == "stop" and wanted["isDryRun"]:
                  yield from check_dry_runs(target["instance"])
              for claim in wanted["obsoleteClaims"]:
                  if get("PersistentVolumeClaim", claim):
                      yield (
                          f"the claim {claim} must be deleted first, because its data belongs to the earlier cluster "
                          "(docs/operating/kubernetes-recovery.md)"
                      )
      
      
          def problems(target: Target) -> Iterator[str]:
              """Yields the reasons why the release cannot be changed to the target."""
              stateful_sets = select("StatefulSet")
              cells = {each.name: each for each in running_cells(stateful_sets, target["instance"])}
              first = cells.get(target["firstCell"])
              yield from check_name(stateful_sets, target)
              if first and not target["isRollback"]:
                  yield from check_defaults(first, target)
              yield from check_keys(first, target)
              for cell in cells.values():
                  yield from check_cell(cell, target)
              for name in target["cells"]:
                  yield from check_volumes(name, cells.get(name), target)
      
      
          def main(target: Target) -> None:
              """Exits with all problems, each named once."""
              if found := dict.fromkeys(problems(target)):
                  sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))
      
      
          if __name__ == "__main__":
              main(json.loads(os.environ["TARGET"]))
        env:
        - name: TARGET
          value: '{"cells":{"chat":{"action":"run","isDryRun":false,"obsoleteClaims":[],"replicas":3,"template":"508a939ea00b789e8940007e79a4d1da4aaef49b9416b299bc5db8ba82518332"}},"firstCell":"chat","hasTls":true,"image":"kvraft:1.0.0","instance":"chat","isRollback":false,"keys":{},"owner":"chat/kvraft","unchosen":["tls","auth"]}'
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

