{{- /*
Hooks that compare this revision with the running release. Tools such as Argo CD render every revision as an installation,
and run the hooks of an upgrade. `guardJob` does not cover Helm's upgrades, which only --no-hooks leaves unchecked.
*/ -}}
{{- include "kvraft.complete" . }}
{{- $name := include "kvraft.name" . }}
{{- $hooks := dict }}
{{- if .Values.guardJob }}
{{- $hooks = dict "pre-upgrade" "pre-install,pre-upgrade" "pre-rollback" "pre-rollback" }}
{{- else if .Release.IsUpgrade }}
{{- $hooks = dict "pre-upgrade" "pre-upgrade" }}
{{- end }}
{{- if $hooks }}
{{- $cells := include "kvraft.eachCell" (list . "kvraft.guardedCell") | replace "\n---\n" "\n" | fromYaml }}
{{- $keys := dict }}
{{- range include "kvraft.generatedKeys" . | fromJson }}{{ $_ := set $keys . (include "kvraft.lostKey" .) }}{{ end }}
{{- $claims := list }}
{{- $jobs := list }}
{{- range $cell, $wanted := $cells }}
{{- $claims = concat $claims $wanted.obsoleteClaims }}
{{- $jobs = concat $jobs (list (print $cell "-restore") (print $cell "-recover")) }}
{{- end }}
{{- $readable := dict "secrets" (append (keys $keys) (print $name "-config")) "configmaps" (keys $keys) "persistentvolumeclaims" $claims "jobs" $jobs }}
{{- $rules := include "kvraft.readRules" $readable | fromJsonArray }}
{{- range $resource, $group := dict "pods" "" "statefulsets" "apps" "jobs" "batch" }}
{{- $rules = append $rules (dict "apiGroups" (list $group) "resources" (list $resource) "verbs" (list "list")) }}
{{- end }}
{{ include "kvraft.account" (list . (print $name "-guard") $rules (include "kvraft.hook" (list (values $hooks | sortAlpha | join ",") -1) | fromYaml)) }}
{{- range $suffix, $events := $hooks }}
{{- $target := dict
  "instance" $.Release.Name
  "owner" (include "kvraft.owner" $)
  "firstCell" $name
  "cells" $cells
  "keys" $keys
  "image" (include "kvraft.image" $)
  "hasTls" (not (empty $.Values.tls.enabled))
  "unchosen" $.Values.unchosen
  "isRollback" (eq $events "pre-rollback") }}
---
{{ include "kvraft.hookJob" (list $ (printf "%s-%s" $name $suffix) (list $events 0) "kvraft.guardPod" (dict "target" (toJson $target))) }}
{{- end }}
{{- end }}

{{- define "kvraft.guardPod" }}
metadata:
  labels: {kvraft/guard: {{ .Release.Name | quote }}}
  # A service mesh's sidecar would keep the Job from finishing.
  annotations: {sidecar.istio.io/inject: "false", linkerd.io/inject: disabled}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "kvraft.name" . }}-guard
  automountServiceAccountToken: true
  containers:
    - name: guard
      command: {{ include "kvraft.apiScript" (list . "guard.py") }}
      env: [{name: TARGET, value: {{ include "kvraft.literal" .target }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}

{{- define "kvraft.guardedCell" }}
{{- $action := "run" }}
{{- if include "kvraft.restoring" . }}{{ $action = "restore" }}
{{- else if .Values.recover.pod }}{{ $action = "recover" }}
{{- else if include "kvraft.isStopped" . }}{{ $action = "stop" }}
{{- end }}
{{ include "kvraft.name" . }}:
  action: {{ $action }}
  replicas: {{ int .Values.replicas }}
  template: {{ include "kvraft.nodeTemplate" . | sha256sum | quote }}
  isDryRun: {{ not (empty .Values.restore.dryRun) }}
  obsoleteClaims: {{ include "kvraft.obsoleteClaims" . }}
{{- end }}
