{{/* Parts shared by the StatefulSet and the Jobs that work on a node's data. */}}

{{/* Resources, credentials and mounts. */}}
{{- define "kvraft.nodeContainer" }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{ include "kvraft.credentials" . }}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: run, mountPath: /run/kvraft}
  - {name: config, mountPath: /etc/kvraft/config, readOnly: true}
  {{- if .Values.tls.enabled }}
  - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
  - {name: peers, mountPath: /etc/kvraft/peers, readOnly: true}
  {{- end }}
  {{- if include "kvraft.generatedAuthorities" . | fromJsonArray }}
  - {name: authorities, mountPath: /etc/kvraft/authorities, readOnly: true}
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
{{- define "kvraft.nodeVolumes" }}
{{- $name := include "kvraft.name" . }}
- {name: run, emptyDir: {medium: Memory}}
- {name: config, secret: {secretName: {{ $name }}-config, defaultMode: 0440}}
{{- if .Values.tls.enabled }}
- {name: clients, secret: {secretName: {{ include "kvraft.tlsSecret" (list . "clients") | quote }}, defaultMode: 0440}}
- {name: peers, secret: {secretName: {{ include "kvraft.tlsSecret" (list . "peers") | quote }}, defaultMode: 0440}}
{{- end }}
{{- with include "kvraft.generatedAuthorities" . | fromJsonArray }}
{{- /* Only the certificates, without the keys. A node must start even if a CA's Secret is missing. */}}
- name: authorities
  projected:
    defaultMode: 0440
    sources:
      {{- range . }}
      - secret: {name: {{ include "kvraft.name" (dict "Release" $.Release) }}-{{ . }}-ca, optional: true, items: [{key: ca.crt, path: {{ . }}.crt}]}
      {{- end }}
{{- end }}
{{- with include "kvraft.backupClaim" . }}
- {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
{{- end }}
{{- with (.Values.media).claimName }}
- {name: media, persistentVolumeClaim: {claimName: {{ quote . }}}}
{{- end }}
{{- with include "kvraft.backupKeySecret" . }}
- {name: backup-key, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
{{- end }}
{{- end }}

{{/* The spec of the data volume's claim. */}}
{{- define "kvraft.dataClaim" }}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ . }}
{{- end }}
resources: {requests: {storage: {{ .Values.storage.size }}}}
{{- end }}

{{/* The first pod's claim, which a restore fills. The StatefulSet adopts it by name. */}}
{{- define "kvraft.restoredClaim" -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ include "kvraft.name" . }}-1
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations: {{- include "kvraft.keep" . | nindent 4 }}
spec:
  {{- include "kvraft.dataClaim" . | trim | nindent 2 }}
{{- end }}

{{/*
The claims that must not exist during a cell's restore or recovery, as a JSON list: their data would form the earlier
cluster again. One pod has the new data, and a recovery may read another one's log.
*/}}
{{- define "kvraft.obsoleteClaims" -}}
{{- $claims := list }}
{{- $isRecovery := and .Values.recover.pod .Values.recover.acceptDataLoss }}
{{- if or $isRecovery (include "kvraft.restoring" .) }}
{{- $prefix := printf "data-%s-" (include "kvraft.name" .) }}
{{- range untilStep 1 (int (add1 .Values.replicas)) 1 }}{{ $claims = append $claims (print $prefix .) }}{{ end }}
{{- $claims = without $claims (print $prefix (int (.Values.recover.pod | default 1))) }}
{{- if $isRecovery }}{{ $claims = without $claims (toString .Values.recover.logFrom) }}{{ end }}
{{- end }}
{{- toJson $claims }}
{{- end }}

{{/* Not empty if `stopped` covers this cell. */}}
{{- define "kvraft.isStopped" -}}
{{- $stopped := .Values.stopped }}
{{- if kindIs "slice" $stopped }}{{ $stopped = has (toString .cell) (toStrings $stopped) }}{{ end }}
{{- if $stopped }}true{{ end }}
{{- end }}

{{/* Not empty if this cell's nodes should run. */}}
{{- define "kvraft.runsNodes" -}}
{{ if not (or (include "kvraft.isStopped" .) (include "kvraft.restoring" .) .Values.recover.pod) }}true{{ end }}
{{- end }}

{{/* Not empty while any cell is stopped, restored or recovered. */}}
{{- define "kvraft.isInMaintenance" -}}
{{ if or .Values.stopped (include "kvraft.restoring" .) .Values.recover.pod }}true{{ end }}
{{- end }}
