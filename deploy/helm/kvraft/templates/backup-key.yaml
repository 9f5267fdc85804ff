{{- if and .Values.backups.archive (not .Values.backups.keySecret) }}
{{- $name := include "kvraft.backupKeySecret" . }}
{{- $key := dig "data" "key" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- if and (not $key) (include "kvraft.restoring" .) }}
{{- fail (printf "the Secret %s does not exist: create a Secret from your copy of the key, and set backups.keySecret" $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
# A tool that cannot look up the existing key then fails, instead of replacing it.
immutable: true
data:
  key: {{ $key | default (randBytes 32 | b64enc) | quote }}
{{- end }}
