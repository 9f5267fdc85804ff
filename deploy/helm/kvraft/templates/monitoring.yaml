{{- $name := include "kvraft.name" . }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # Alerts group by job, so each cluster gets its own.
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "kvraft.selector" . | nindent 6 }}
      kvraft/scraped: "true"
  endpoints: [{port: ops}]
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "kvraft.rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
