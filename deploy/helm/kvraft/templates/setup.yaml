{{- include "kvraft.complete" . }}
{{- if include "kvraft.setupSteps" . | fromYamlArray }}
{{- $name := printf "%s-setup" (include "kvraft.name" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
rules: [{apiGroups: [""], resources: [secrets, configmaps, persistentvolumeclaims], verbs: [create]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}]
---
{{ include "kvraft.repeatedJob" (list . "setup" (include "kvraft.podOf" (list . (include "kvraft.jobValues" . | fromYaml) "kvraft.setupPod")) 2) }}
{{- end }}

{{- define "kvraft.setupPod" }}
metadata:
  labels: {kvraft/setup: {{ .Release.Name | quote }}}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "kvraft.name" . }}-setup
  automountServiceAccountToken: true
  containers:
    - name: setup
      command: [python, -c, {{ .Files.Get "scripts/setup.py" | include "kvraft.literal" }}]
      env: [{name: SETTINGS, value: {{ include "kvraft.setupSteps" . | fromYamlArray | toJson | include "kvraft.literal" }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}

{{- /* The input of scripts/setup.py. The keys lack the release's labels, by which some tools find what to prune. */}}
{{- define "kvraft.setupSteps" }}
{{- range $key, $name := include "kvraft.generatedKeys" . | fromJson }}
- key: {{ $key }}
  object:
    kind: Secret
    immutable: true
    metadata:
      name: {{ $name }}
      labels: {{ include "kvraft.strings" (list $.Values.commonLabels) | fromYaml | toJson }}
      annotations: {{- include "kvraft.keep" $ | nindent 8 }}
  ifLost: {{ include "kvraft.lostKey" $name | quote }}
  {{- if and (eq $key "backup") (include "kvraft.restoreSource" $) }}
  ifMissing: "the Secret {{ $name }} does not exist: create it from your copy of the key"
  {{- end }}
{{- end }}
{{ include "kvraft.eachCell" (list . "kvraft.setupClaims") | replace "\n---\n" "\n" }}
{{- end }}

{{- /* The other pods' old data would form the old cluster again, beside the restored one. */}}
{{- define "kvraft.setupClaims" }}
{{- if include "kvraft.restoring" . }}
{{- $claim := include "kvraft.restoredClaim" . | fromYaml }}
{{- range $pod := untilStep 2 (int (add1 .Values.replicas)) 1 }}
{{- $name := printf "data-%s-%d" (include "kvraft.name" $) $pod }}
- object: {{ merge (dict "metadata" (dict "name" $name)) (deepCopy $claim) | toJson }}
  ifPresent: "the claim {{ $name }} still exists: delete the cell's claims first (docs/operating/kubernetes-recovery.md)"
{{- end }}
- object: {{ toJson $claim }}
{{- end }}
{{- end }}
