{{/* Base name of a cell's resources. */}}
{{- define "kvraft.name" -}}
{{- if .cell -}}
{{ .Release.Name | trunc 41 | trimSuffix "-" }}-cell{{ .cell }}
{{- else -}}
{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{/* The selector of cell 0 is immutable and has no cell label, so further cells use another name. */}}
{{- define "kvraft.selector" -}}
app.kubernetes.io/name: kvraft{{ if .cell }}-cell{{ end }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- if .cell }}
kvraft/cell: {{ include "kvraft.name" . }}
{{- end }}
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
