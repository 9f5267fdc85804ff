# See docs/operating/kubernetes.md.

image:
  # There is no public image yet: build deploy/container/Dockerfile and push it to your registry.
  repository: kvraft
  tag: "" # defaults to the chart's appVersion
  pullSecrets: []

# Number of initial members, capped at `replicas`. When scaling, keep it at the size the cluster was created with.
founders: 3
# Number of pods. Each pod beyond the founders needs an invitation from `kvctl member add`, keyed by pod ordinal.
replicas: 3
invitations: {}
#  4: kvraft1-...

# Number of cells (docs/operating/sharding.md). `replicas` and `invitations` apply to cell 0; each further cell
# is a StatefulSet of `founders` pods. Drain and remove a cell with kvctl before you lower this.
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

storage:
  # Enough for about 7 GB of state: a year of history at 1 message/s (docs/operating/capacity.md).
  size: 20Gi
  className: "" # the default storage class
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}

tls:
  # TLS on both ports, with cert-manager. The issuers must use separate CAs, or a client could impersonate a member.
  enabled: false
  clients: {issuer: {name: "", kind: Issuer}, callersNeedCertificate: true}
  peers: {issuer: {name: "", kind: Issuer}}
# DNS suffix of the fully qualified names in the certificates.
clusterDomain: cluster.local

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

restore:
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
  # Restore only this cell, while the others keep running.
  cell: null
  # With `cell`: the shards that `kvctl cell rejoin` asks for, such as "512-575,600".
  takeShards: ""

# The HTTP gateway (docs/clients/rest.md). It serves plaintext; terminate TLS at an ingress.
gateway:
  replicas: 0 # with autoscaling, the minimum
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
  origins: [] # allowed CORS origins, such as https://chat.example.org
  # Lets your back end allow or refuse end users' messages (docs/guides/authorization-hook.md). Needs RBAC.
  hook:
    url: ""
    secret: "" # a Secret whose `secret` entry has the signing secrets, one per line
    timeout: 2s
    content: false # whether the back end also receives the content
    failOpen: false # whether to allow requests while the back end fails
  # For 10,000 streams: 80 MiB, plus 60 KiB per SSE stream or 80 KiB per WebSocket, plus buffered request bodies.
  resources: {requests: {cpu: 500m, memory: 512Mi}, limits: {memory: 1Gi}}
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
  # Further keys of `kvraft push --help`. Recommended for apps that call `planNotifications`:
  settings: {} # {per_conversation: true, badge_excludes_muted: true, fast_recovery: true}
  env: [] # such as [{name: HTTPS_PROXY, value: "http://proxy.example.org:3128"}]
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}

podAnnotations: {}
# `required` never places two nodes on one machine; `preferred` does if there are too few machines.
podAntiAffinity: preferred
# Further affinity rules. A `podAntiAffinity` entry here replaces the generated one.
affinity: {}
nodeSelector: {}
tolerations: []
