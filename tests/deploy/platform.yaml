# With full.values.yaml and the manual's files, this sets every value of the chart.
image: {tag: 1.0.1, digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", pullPolicy: Always}
enabled: true
fullnameOverride: chat
guardJob: true
startupProbe: {failureThreshold: 720}
livenessProbe: {timeoutSeconds: 20}
readinessProbe: {periodSeconds: 2}
podDisruptionBudget: {enabled: true, maxUnavailable: 2}
founders: 5
replicas: 5
cells: 2
perCell: {1: {founders: 3, config: {slow_call_ms: 100}}}
balance: {schedule: "17 * * * *", by: bytes, tolerancePercent: 20, tokenSecret: token}
config: {backup_s3_region: eu-west-1, thrift_ms: 0}
resources: {requests: {cpu: "2", memory: 4Gi}, limits: {memory: 8Gi}}
tls:
  clients: {issuer: {name: company, kind: ClusterIssuer}, dnsNames: [kvraft.example.org]}
  peers: {issuer: {kind: Issuer}}
  existingSecrets: {}
clusterDomain: cluster.example.org
auth:
  enabled: true
  issuer:
    name: https://login.example.org/$(POD)$$
    jwks: {keys: [{kty: OKP, crv: Ed25519, kid: "1", x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo}]}
    subjectClaim: user
    loginTimeClaim: login
    userIdPrefix: "partner:"
    sharedUsers: true
    operationsPerSecond: 0
trustedCa: {configMap: private-ca, key: bundle.pem}
networkPolicy: {enabled: true}
backups: {archive: "s3://vault", credentialsSecret: s3, keySecret: own-backup-key}
media: {claimName: media}
gateway:
  ingress: {host: chat.example.org, className: traefik, tlsSecret: public}
  service: {type: NodePort, annotations: {team: chat}, appProtocol: http}
  podDisruptionBudget: {enabled: true, maxUnavailable: 25%}
  policy: {streams_max: 20, request_bytes_max: 128KiB}
  config: {sse_online: true, log_format: text}
  autoscaling: {maxReplicas: 4, cpuPercent: 60, memoryPercent: 80, streamsPerPod: 8000, scaleDownSeconds: 600}
  workers: 2
  memoryMaxPercent: 90
  connectionsMax: 20000
  hook: {url: "https://backend.example.org/hook", secret: hook, timeout: 1s, content: true, failOpenOnOutage: true}
  resources: {requests: {cpu: "2", memory: 1Gi}, limits: {memory: 2Gi}}
  podAnnotations: {scrape: true}
  podLabels: {tier: edge}
  serviceAccountName: edge
  nodeSelector: {pool: edge}
  env: [{name: TZ, value: UTC}]
push:
  replicas: 2
  providers: {webpush: {key_file: vapid.pem, subject: "mailto:ops@example.org"}}
  keysSecret: push-keys
  tokenSecret: token
  ttl: 2h
  settings: {badge_excludes_muted: false}
  env: [{name: TZ, value: UTC}]
  resources: {requests: {cpu: 200m, memory: 256Mi}, limits: {memory: 512Mi}}
service: {type: LoadBalancer, annotations: {internal: true}, appProtocol: tls}
serviceAccount: {create: true, name: storage, annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/kvraft"}}
jobs: {podAnnotations: {sidecar.istio.io/inject: "false"}, resources: {limits: {memory: 1Gi}}}
extraObjects: [{apiVersion: v1, kind: ConfigMap, metadata: {name: extra}, data: {a: b}}]
commonLabels: {cost-center: 20270102, omitted: null}
podSecurityContext: {runAsNonRoot: true, runAsUser: null, runAsGroup: null, fsGroup: null, fsGroupChangePolicy: Always, seccompProfile: {type: RuntimeDefault}}
containerSecurityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}, privileged: false}
podAntiAffinity: required
podLabels: {tier: storage}
podAnnotations: {scrape: true}
nodeSelector: {pool: storage}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: high
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: ssd, operator: Exists}]}]}}}
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
env: [{name: TZ, value: UTC}]
envFrom: [{secretRef: {name: token}}]
extraVolumes: [{name: scratch, emptyDir: {}}]
extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
extraContainers: [{name: logs, image: shipper}]
podSpec: {runtimeClassName: gvisor}
