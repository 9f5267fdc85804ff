{{/* Base name of a cell's resources. A Service's name begins with a letter and has no dots, and YAML must read it as a string. */}}
{{- define "kvraft.name" -}}
{{- $base := .Release.Name | replace "." "-" }}
{{- if regexMatch "^([0-9].*|y|n|yes|no|on|off|true|false|null)$" $base }}
{{- $base = printf "kvraft-%s" $base }}
{{- end }}
{{- if .cell -}}
{{ $base | trunc 41 | trimSuffix "-" }}-cell{{ .cell }}
{{- else -}}
{{ $base | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{/* The release and the chart's alias, which identify an installation whatever its `fullnameOverride`. */}}
{{- define "kvraft.owner" -}}
{{ .Release.HelmName }}/{{ .Chart.Name }}
{{- end }}

{{/* The selector of cell 0 is immutable and has no cell label, so further cells use another name. */}}
{{- define "kvraft.selector" -}}
app.kubernetes.io/name: kvraft{{ if .cell }}-cell{{ end }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- if .cell }}
kvraft/cell: {{ include "kvraft.name" . }}
{{- end }}
{{- end }}

{{/* Merges a list of maps, of which the last wins, and prints all values as strings. */}}
{{- define "kvraft.strings" -}}
{{- $all := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $all $key (ternary $value (toJson $value) (kindIs "string" $value)) }}{{ end }}
{{- end }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{- define "kvraft.labels" -}}
{{- $release := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service }}
{{- include "kvraft.strings" (list .Values.commonLabels $release (include "kvraft.selector" . | fromYaml)) }}
{{- end }}

{{/* Annotations with which Helm, Argo CD, Flux and kapp never delete an object. */}}
{{- define "kvraft.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
kustomize.toolkit.fluxcd.io/prune: disabled
kapp.k14s.io/delete-strategy: orphan
{{- end }}

{{/*
A Job that runs again at each upgrade. A Job cannot change, so its name has a digest of its pod and of the revision.
The argument is (list CONTEXT ROLE POD RETRIES).
*/}}
{{- define "kvraft.repeatedJob" -}}
{{- $context := first . }}
{{- $pod := index . 2 -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kvraft.name" $context | trunc 47 | trimSuffix "-" }}-{{ index . 1 }}-{{ print $pod $context.Release.Revision | sha256sum | trunc 5 }}
  namespace: {{ $context.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" $context | nindent 4 }}
    kvraft/{{ index . 1 }}: {{ $context.Release.Name | quote }}
spec:
  backoffLimit: {{ last . }}
  template: {{- $pod | nindent 4 }}
{{- end }}

{{/* The Secret with a certificate, such as that of `peers` or `gateway`. The argument is (list CONTEXT HOLDER). */}}
{{- define "kvraft.tlsSecret" -}}
{{ include "kvraft.ownTlsSecret" . | default (printf "%s-%s-tls" (include "kvraft.name" (first .)) (last .)) }}
{{- end }}

{{/* The same if the user supplies it; otherwise empty. */}}
{{- define "kvraft.ownTlsSecret" -}}
{{ get ((first .).Values.tls.existingSecrets | default dict) (last .) }}
{{- end }}

{{/* DNS domain of the per-pod names. */}}
{{- define "kvraft.domain" -}}
{{ include "kvraft.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The addresses of a cell's pods, separated by commas. The argument is (list CONTEXT PORT). */}}
{{- define "kvraft.nodeAddresses" -}}
{{- $context := first . }}
{{- range $pod := untilStep 1 (int (add1 $context.Values.replicas)) 1 }}
{{- if gt $pod 1 }},{{ end }}{{ include "kvraft.name" $context }}-{{ $pod }}.{{ include "kvraft.domain" $context }}:{{ last $ }}
{{- end }}
{{- end }}

{{/* The value of KVRAFT_ENDPOINTS for gateways and push workers. */}}
{{- define "kvraft.endpoints" -}}
{{- include "kvraft.nodeAddresses" (list . 7001) }}
{{- /* With the nodes of one more cell, they can start while cell 0 is down. */}}
{{- if include "kvraft.isSharded" . }}
{{- $own := get (.Values.perCell | default dict) "1" | default dict }}
{{- $values := dict "replicas" ($own.replicas | default $own.founders | default (min .Values.founders .Values.replicas)) -}}
,{{ include "kvraft.nodeAddresses" (list (dict "Values" $values "Release" .Release "cell" 1) 7001) }}
{{- end }}
{{- end }}
