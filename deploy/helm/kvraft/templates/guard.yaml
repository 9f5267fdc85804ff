{{- /*
Hooks that compare this revision with the running release, where `lookup` does not run: in a rollback to it, and in tools
such as Argo CD. Those render every revision as an installation, and run the hooks of an upgrade.
*/ -}}
{{- include "kvraft.complete" . }}
{{- if .Values.guardJob }}
{{- $name := printf "%s-guard" (include "kvraft.name" .) }}
{{- $events := ternary (list "pre-rollback" "pre-upgrade") (list "pre-rollback") .Release.IsInstall }}
{{- $policy := "before-hook-creation,hook-succeeded" }}
{{- $annotations := dict "helm.sh/hook" (join "," $events) "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $policy }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" (include "kvraft.labels" . | fromYaml) "annotations" $annotations }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}]
{{- range $event := $events }}
{{- $context := merge (dict "event" $event) (pick $ "Release" "Chart" "Files") }}
{{- /* A hook runs before the ConfigMap of further CAs may exist. */}}
{{- $_ := set $context "Values" (set (deepCopy $.Values) "trustedCa" dict) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kvraft.name" $ }}-{{ $event }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $event }}
    helm.sh/hook-delete-policy: {{ $policy }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template: {{- include "kvraft.podOf" (list $context (include "kvraft.jobValues" $ | fromYaml) "kvraft.guardPod") | nindent 4 }}
{{- end }}
{{- end }}

{{- define "kvraft.guardPod" }}
{{- $cells := include "kvraft.eachCell" (list . "kvraft.guardedCell") | replace "\n---\n" "\n" | fromYaml }}
{{- $target := dict "instance" .Release.Name "isRollback" (eq .event "pre-rollback") "hasTls" (not (empty .Values.tls.enabled)) "cells" $cells }}
{{- $_ := merge $target (dict "owner" (include "kvraft.owner" .) "image" (include "kvraft.image" .) "unchosen" (ternary list .Values.unchosen (eq .event "pre-rollback"))) }}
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
      command: [python, -c, {{ .Files.Get "scripts/guard.py" | include "kvraft.literal" }}]
      env: [{name: TARGET, value: {{ toJson $target | include "kvraft.literal" }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}

{{- define "kvraft.guardedCell" }}
{{- $pause := "" }}
{{- if include "kvraft.restoring" . }}{{ $pause = "restore" }}
{{- else if .Values.recover.pod }}{{ $pause = "recover" }}
{{- else if include "kvraft.isStopped" . }}{{ $pause = "stop" }}
{{- end }}
{{ include "kvraft.name" . }}: {{ toJson (dict "replicas" .Values.replicas "pause" $pause) }}
{{- end }}
