{{- include "kvraft.complete" . }}
{{- define "kvraft.serviceMonitor" -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "kvraft.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # Alerts group by job, so each cluster gets its own.
  jobLabel: {{ if .cell }}kvraft/cell{{ else }}app.kubernetes.io/instance{{ end }}
  selector:
    matchLabels:
      {{- include "kvraft.selector" . | nindent 6 }}
      kvraft/scraped: "true"
  endpoints: [{port: ops}]
{{- end }}
{{- if .Values.monitoring.serviceMonitor }}
{{ include "kvraft.eachCell" (list . "kvraft.serviceMonitor") }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "kvraft.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "kvraft.rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
