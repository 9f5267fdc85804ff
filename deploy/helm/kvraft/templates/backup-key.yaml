{{- include "kvraft.complete" . }}
{{- if and .Values.backups.archive (not .Values.backups.keySecret) (not .Values.setupJob) }}
{{- $name := include "kvraft.backupKeySecret" . }}
{{- $key := dig "data" "key" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if and (not $key) (include "kvraft.restoreSource" .) }}
{{- fail (printf "the Secret %s does not exist: create a Secret from your copy of the key, and set backups.keySecret" $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations: {{- include "kvraft.keep" . | nindent 4 }}
# A tool that cannot look up the existing key then fails, instead of replacing it.
immutable: true
data:
  key: {{ $key | default (randBytes 32 | b64enc) | quote }}
{{- end }}
