{{/* Base name of all resources. */}}
{{- define "kvraft.name" -}}
{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "kvraft.selector" -}}
app.kubernetes.io/name: kvraft
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "kvraft.labels" -}}
{{ include "kvraft.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* DNS domain of the per-pod names. */}}
{{- define "kvraft.domain" -}}
{{ include "kvraft.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}
