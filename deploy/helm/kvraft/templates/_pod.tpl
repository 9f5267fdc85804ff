{{/* Parts shared by the StatefulSet and the restore Job. */}}

{{/* Scheduling and security settings. */}}
{{- define "kvraft.podSettings" }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Resources, security settings and mounts. */}}
{{- define "kvraft.containerSettings" }}
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: run, mountPath: /run/kvraft}
  - {name: config, mountPath: /etc/kvraft/config, readOnly: true}
  {{- if .Values.tls.enabled }}
  - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
  - {name: peers, mountPath: /etc/kvraft/peers, readOnly: true}
  {{- end }}
  {{- if include "kvraft.backupClaim" . }}
  - {name: backups, mountPath: /backups}
  {{- end }}
  {{- if (.Values.media).claimName }}
  - {name: media, mountPath: /media}
  {{- end }}
  {{- if include "kvraft.backupKeySecret" . }}
  - {name: backup-key, mountPath: /etc/kvraft/backups, readOnly: true}
  {{- end }}
{{- end }}

{{/* Volumes other than the data volume. */}}
{{- define "kvraft.volumes" }}
{{- $name := include "kvraft.name" . }}
- {name: run, emptyDir: {medium: Memory}}
- {name: config, secret: {secretName: {{ $name }}-config, defaultMode: 0440}}
{{- if .Values.tls.enabled }}
- {name: clients, secret: {secretName: {{ $name }}-clients-tls, defaultMode: 0440}}
- {name: peers, secret: {secretName: {{ $name }}-peers-tls, defaultMode: 0440}}
{{- end }}
{{- with include "kvraft.backupClaim" . }}
- {name: backups, persistentVolumeClaim: {claimName: {{ . }}}}
{{- end }}
{{- with (.Values.media).claimName }}
- {name: media, persistentVolumeClaim: {claimName: {{ . }}}}
{{- end }}
{{- with include "kvraft.backupKeySecret" . }}
- {name: backup-key, secret: {secretName: {{ . }}, defaultMode: 0440}}
{{- end }}
{{- end }}

{{/* The data volume claim. */}}
{{- define "kvraft.dataClaim" }}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ . }}
{{- end }}
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- end }}
