{{/* Parts shared by the Jobs that use the Kubernetes API. */}}

{{/* The command that runs a script with scripts/api.py in the place of its import. The argument is (list CONTEXT SCRIPT). */}}
{{- define "kvraft.apiScript" -}}
{{- $files := (first .).Files }}
{{- $source := regexReplaceAllLiteral `(?m)^from \.api import .*$` ($files.Get (print "scripts/" (last .))) ($files.Get "scripts/api.py") -}}
[python, -c, {{ include "kvraft.literal" $source }}]
{{- end }}

{{/* A service account with a Role. The argument is (list CONTEXT NAME RULES ANNOTATIONS). */}}
{{- define "kvraft.account" -}}
{{- $context := first . }}
{{- $name := index . 1 }}
{{- $metadata := dict "name" $name "namespace" $context.Release.Namespace "labels" (include "kvraft.labels" $context | fromYaml) }}
{{- with last . }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  {{- range index . 2 }}
  - {{ toJson . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $context.Release.Namespace | quote }}}]
{{- end }}

{{/* Rules that allow `get` for the names in a map by resource, as a JSON list. A rule without names would allow all. */}}
{{- define "kvraft.readRules" -}}
{{- $rules := list }}
{{- range $resource, $names := . }}
{{- with $names }}
{{- $group := ternary "batch" "" (eq $resource "jobs") }}
{{- $rules = append $rules (dict "apiGroups" (list $group) "resources" (list $resource) "resourceNames" (sortAlpha .) "verbs" (list "get")) }}
{{- end }}
{{- end }}
{{- toJson $rules }}
{{- end }}

{{/* The annotations of a hook. The argument is (list EVENTS WEIGHT). */}}
{{- define "kvraft.hook" -}}
helm.sh/hook: {{ first . }}
helm.sh/hook-weight: {{ last . | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* A hook's Job. The argument is (list ROOT NAME HOOK POD-TEMPLATE INPUT), where that template's context also has the keys of INPUT. */}}
{{- define "kvraft.hookJob" -}}
{{- $root := first . }}
{{- /* A hook runs before the ConfigMap of further CAs may exist. */}}
{{- $context := merge (dict "Values" (set (deepCopy $root.Values) "trustedCa" dict)) (pick $root "Release" "Chart" "Files") (last .) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $root | nindent 4 }}
  annotations:
    {{- include "kvraft.hook" (index . 2) | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template: {{- include "kvraft.podOf" (list $context (include "kvraft.jobValues" $root | fromYaml) (index . 3)) | nindent 4 }}
{{- end }}
