# See docs/operating/kubernetes.md.

# For the `condition` of a parent chart's dependency.
enabled: true
# Takes the place of RELEASE, the release's name, in the names of objects, labels, principals and the cluster. It cannot change.
fullnameOverride: ""

image:
  # There is no public image yet: build deploy/container/Dockerfile and push it to your registry.
  repository: kvraft
  tag: "" # defaults to the chart's appVersion
  digest: "" # such as sha256:...
  pullPolicy: "" # Always, IfNotPresent or Never
  pullSecrets: []

# Number of initial members, at most `replicas`. Never raise it for an existing cluster.
founders: 3
# Number of pods. Each pod beyond the founders needs an invitation from `kvctl member add`, keyed by pod ordinal.
replicas: 3
invitations: {}
#  4: kvraft1-...
# Stops the nodes and any restore, and keeps the volumes: true, or a list of cells such as [1].
stopped: false
# A hook that refuses a harmful change (docs/operating/kubernetes-maintenance.md#checks). Another one keeps the number of
# gateways when you enable the autoscaler. With false, only `helm upgrade` is checked, and --no-hooks skips that.
guardJob: true

# Number of cells (docs/operating/sharding.md). `replicas` and `invitations` apply to cell 0; each further cell
# is a StatefulSet of `founders` pods. Before you lower this, remove the cell (docs/operating/kubernetes-maintenance.md).
cells: 1
# Overrides for one cell other than 0: founders, replicas, invitations, config, storage, resources, affinity,
# nodeSelector and tolerations.
perCell: {}
#  1: {replicas: 4, invitations: {4: kvraft1-...}}

# A CronJob that plans shard moves and applies them (docs/operating/placement.md).
balance:
  schedule: "" # such as "17 * * * *"; empty: none
  by: load # or bytes, or count
  tolerancePercent: 15
  # With RBAC: a Secret whose `token` entry has admin:cluster. With mTLS, the principal RELEASE-balance needs none.
  tokenSecret: ""

# Node settings (docs/operating/operations.md). The chart manages the cluster name, paths, TLS and the client and peer addresses.
config: {}
#  state_quota_bytes: 7GiB
#  backup_interval_ms: 12h
#  backup_s3_endpoint: https://s3.example.org

storage:
  # Enough for about 7 GB of state: a year of history at 1 message/s (docs/operating/capacity.md).
  size: 20Gi
  className: "" # the default storage class
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 2Gi}
# The timing of the nodes' probes: initialDelaySeconds, periodSeconds, timeoutSeconds and failureThreshold.
startupProbe: {} # such as {failureThreshold: 720}
livenessProbe: {timeoutSeconds: 10}
readinessProbe: {} # such as {timeoutSeconds: 5}
# For each cell. A `minAvailable` replaces maxUnavailable.
podDisruptionBudget: {enabled: true, maxUnavailable: 1}

tls:
  # TLS on both ports, with cert-manager. The chart creates a CA for each port, unless you name an issuer. Yours must
  # use separate CAs, or a client could impersonate a member, and whoever can use the clients' issuer can be any principal.
  # An external issuer also needs its `group`.
  enabled: null # true, but the upgrade of a release without TLS must set it
  clients:
    issuer: {name: "", kind: Issuer}
    callersNeedCertificate: true
    dnsNames: [] # further names of the client port, such as that of a load balancer
  peers: {issuer: {name: "", kind: Issuer}}
  # Your own Secrets with tls.crt, tls.key and ca.crt, instead of cert-manager's (docs/operating/kubernetes.md#certificates).
  # The keys are clients and peers for the nodes of all cells, and gateway, admin, service, push and balance for their callers.
  existingSecrets: {}
# DNS suffix of the fully qualified names in the certificates.
clusterDomain: cluster.local

auth:
  # RBAC from the first request. The principals RELEASE-admin, -service, -push and -balance authenticate with the
  # certificates in the Secrets RELEASE-admin-tls and so on. They are created only if the cluster has never had auth.
  enabled: null # true, but the upgrade of a release without it must set it
  # The issuer of end users' JWTs (docs/guides/jwts.md). Each upgrade sets it again, so change it here and not with kvctl.
  issuer:
    name: "" # the tokens' `iss`; empty: none
    replaces: "" # an earlier issuer to remove. Whoever has the same user ID at the new one gets that user's data.
    # Its keys, from one of these three:
    generateKey: false # for your own login service: ES256 with the ID "1", as key.pem in the Secret RELEASE-signing-key
    jwks: null # a public key set
    jwksUrl: ""
    # The options of `kvctl issuer set`:
    audiences: [chat]
    audienceClaim: ""
    subjectClaim: ""
    loginTimeClaim: auth_time
    requiredClaims: [] # such as [typ=Bearer]
    userIdPrefix: ""
    sharedUsers: false
    operationsPerSecond: null # 0: no limit. With null, a new issuer gets 100, and a stored one keeps its limit

# Further CAs for connections to the object store, the identity provider, the hook and the push providers.
trustedCa: {configMap: "", key: ca.crt}

networkPolicy:
  enabled: true
  # Sources allowed on the client port. Empty: all pods in the namespace.
  clients: []
  # Sources allowed on the metrics port. Empty: any source.
  monitoring: []

monitoring:
  # Both need the Prometheus operator.
  serviceMonitor: false
  alerts: false
  labels: {}

backups:
  # Enables the encrypted log archive (docs/operating/backups.md): s3://BUCKET[/PREFIX], or the name of a ReadWriteMany claim,
  # which also gets daily backups. For a server other than Amazon S3, also set config.backup_s3_endpoint.
  archive: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Defaults to media.credentialsSecret.
  credentialsSecret: ""
  # A ReadWriteMany claim for daily backups.
  claimName: ""
  # A Secret whose `key` entry encrypts both. With `archive`, the default is a generated one, RELEASE-backup-key.
  keySecret: ""

# The store for media files (docs/operating/media-store.md). Without one, a cluster of several nodes refuses uploads.
media:
  # s3://BUCKET[/PREFIX]. For a server other than Amazon S3, also set config.media_s3_endpoint.
  bucket: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # Instead of a bucket: a ReadWriteMany claim.
  claimName: ""

# See docs/operating/kubernetes-recovery.md.
restore:
  # Only tests the restore on a temporary volume, while the nodes keep running.
  dryRun: false
  # A file on the backup volume, or the directory of a sharded backup.
  # While set, no node runs and a Job restores it into a new volume for pod 1.
  file: ""
  # Instead of `file`: restore the log archive to a time such as "2026-12-20T14:05:00Z", or to "latest".
  until: ""
  # The erasure list on the backup volume. Defaults to RELEASE-erasures.jsonl, or with several cells to ".": all lists.
  erasures: ""
  # Restore without an erasure list: users erased after the backup reappear.
  acceptResurrection: false
  # The IDs of the histories to restore, as strings, if a Job asks for --history.
  histories: []
  # With `until`: the later changes that are not repeated, such as [grants, devices] or [all].
  skipLater: []
  # Restore each cell as far as it can, even if the cells then disagree.
  acceptInconsistency: false
  # Delete all push tokens, because the archive was stalled and has lost logouts.
  deletePushTokens: false
  # Restore only this cell, while the others keep running.
  cell: null
  # With `cell`: the shards that `kvctl cell rejoin` asks for, such as "512-575,600".
  takeShards: ""

# Recovery from quorum loss. While `pod` is set, no node of the cell runs, and a Job inspects that pod's volume.
recover:
  pod: 0 # the survivor's ordinal; 0: none
  cell: 0
  # The cluster ID that the inspection prints. The Job then makes the survivor the first node of a new cluster, which can
  # lose acknowledged writes. It refuses any other cluster, so a rollback does not repeat it.
  acceptDataLoss: ""
  # The claim of a damaged node whose log has later entries, such as data-chat-3, or a copy of it. The Job applies them too.
  logFrom: ""

# The HTTP gateway (docs/operating/gateway.md). It serves plaintext; terminate TLS at an ingress.
gateway:
  replicas: null # 2 with auth.enabled, and otherwise 0. With autoscaling, the minimum
  ingress:
    host: "" # such as chat.example.org; empty: no Ingress
    className: ""
    annotations: {} # such as {cert-manager.io/cluster-issuer: letsencrypt}
    tlsSecret: "" # the host's certificate; defaults to RELEASE-ingress-tls
  service: {type: "", annotations: {}, appProtocol: ""}
  podDisruptionBudget: {enabled: true, maxUnavailable: 1} # or minAvailable
  # Limits for each token (docs/operating/gateway.md#policy).
  policy: {} # such as {streams_max: 20, request_bytes_max: 128KiB}
  # Further keys of `kvraft gateway --help`.
  config: {} # such as {sse_online: true}
  autoscaling:
    maxReplicas: 0 # 0: no autoscaler
    # Targets as averages over the pods; 0 disables one. The percentages are of resources.requests.
    cpuPercent: 70
    memoryPercent: 100 # idle connections use memory, but no CPU time
    streamsPerPod: 0 # needs kvraft_gateway_streams in the custom metrics API
    # Time between the removal of two pods, whose devices all reconnect.
    scaleDownSeconds: 300
  workers: 1 # processes per pod; each uses up to one core and 80 MiB more, so raise `resources` with it
  connectionsMax: 0 # per pod; 0: 12,000, or more if the autoscaler's targets need it
  # A pod refuses new streams beyond this percentage of resources.limits.memory; 0: never.
  memoryMaxPercent: 80
  origins: [] # allowed CORS origins, such as https://chat.example.org
  # Lets your back end allow or refuse end users' messages (docs/guides/authorization-hook.md). Needs RBAC.
  hook:
    url: ""
    secret: "" # a Secret whose `secret` entry has the signing secrets, one per line
    timeout: 2s
    content: false # whether the back end also receives the content
    failOpenOnOutage: false # whether to allow requests while the back end is down
  # For 10,000 streams. docs/reference/benchmarks.md has the memory of each kind of connection.
  resources: {requests: {cpu: 500m, memory: 512Mi}, limits: {memory: 1Gi}}
  # It also takes the pod values at the end of this file, and serviceAccountName. Its scheduling defaults to the nodes'.
  podAnnotations: {}

# Workers that send push notifications (docs/guides/push.md).
push:
  replicas: 0
  # The tables of `kvraft push --help`. Each key_file names an entry of keysSecret.
  providers: {}
  #  webpush: {key_file: vapid.pem, subject: "mailto:ops@example.org"}
  keysSecret: ""
  # With RBAC: a Secret whose `token` entry has write:push-feed. With mTLS, the principal RELEASE-push needs none.
  tokenSecret: ""
  ttl: 1d # how long the providers store an alert
  settings: {} # further keys of `kvraft push --help`, such as {badge_excludes_muted: false}
  # It also takes the pod values at the end of this file, and serviceAccountName. Its scheduling defaults to the nodes'.
  env: [] # such as [{name: HTTPS_PROXY, value: "http://proxy.example.org:3128"}]
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}

# The Service of the client port. For a service mesh, its appProtocol is tls with tls.enabled, and otherwise grpc.
service: {type: "", annotations: {}, appProtocol: ""}
# The account of the nodes and of a restore, for a cloud role that reaches the object store.
serviceAccount:
  create: false
  name: "" # if created, defaults to the release's name
  annotations: {} # such as {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/kvraft"}
# For the pods of the chart's Jobs, which also take the nodes' nodeSelector, tolerations, priorityClassName and podLabels.
jobs:
  podAnnotations: {} # such as {sidecar.istio.io/inject: "false"}
  resources: {} # except those of a restore or recovery
# Further manifests to install with the release.
extraObjects: []

# For all objects and pods.
commonLabels: {}
# For all pods. Set a key to null to remove it, as OpenShift needs for the user and group IDs.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# `required` never places two nodes on one machine; `preferred` does if there are too few machines.
podAntiAffinity: preferred

# The pod values. Here they apply to the nodes.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Further affinity rules. A `podAntiAffinity` entry here replaces the generated one.
affinity: {}
topologySpreadConstraints: [] # replace those that spread the pods over machines and zones
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
podSpec: {} # any other field of the pod, such as {runtimeClassName: gvisor} or initContainers
