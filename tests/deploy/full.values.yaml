replicas: 4
invitations: {4: INVITATION}
image: {repository: registry.example.org/kvraft, pullSecrets: [{name: registry}]}
config: {state_quota_bytes: 10000000000, slow_call_ms: 200, backup_keep: "last=3,daily=7"}
storage: {size: 100Gi, className: fast}
tls:
  enabled: true
  clients: {issuer: {name: callers}, callersNeedCertificate: false}
  peers: {issuer: {name: nodes}}
auth: {enabled: false}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app: chat-service}}}]
  monitoring: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
monitoring: {serviceMonitor: true, alerts: true, labels: {release: prometheus}}
backups: {claimName: backups, keySecret: backup-key}
media: {bucket: "s3://chat-media/files", credentialsSecret: media-key}
gateway: {replicas: 2, autoscaling: {maxReplicas: 10}, origins: ["https://chat.example.org"]}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Equal, value: kvraft, effect: NoSchedule}]
