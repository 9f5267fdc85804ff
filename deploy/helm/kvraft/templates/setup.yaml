{{- include "kvraft.complete" . }}
{{- $settings := include "kvraft.setupSettings" . | fromJson }}
{{- if or $settings.requiredKeys $settings.keys $settings.claims }}
{{- $keys := list }}
{{- range $settings.keys }}{{ $keys = append $keys .metadata.name }}{{ end }}
{{- $claims := $settings.obsoleteClaims }}
{{- range $settings.claims }}{{ $claims = append $claims .metadata.name }}{{ end }}
{{- $readable := dict "secrets" (concat $settings.requiredKeys $keys) "configmaps" $keys "persistentvolumeclaims" $claims }}
{{- $rules := include "kvraft.readRules" $readable | fromJsonArray }}
{{- /* RBAC cannot limit a creation to a name. */}}
{{- $created := concat (ternary list (list "secrets" "configmaps") (empty $keys)) (ternary list (list "persistentvolumeclaims") (empty $claims)) }}
{{- with $created }}{{ $rules = append $rules (dict "apiGroups" (list "") "resources" . "verbs" (list "create")) }}{{ end }}
{{ include "kvraft.account" (list . (printf "%s-setup" (include "kvraft.name" .)) $rules dict) }}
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
      command: {{ include "kvraft.apiScript" (list . "setup.py") }}
      env: [{name: SETTINGS, value: {{ include "kvraft.setupSettings" . | include "kvraft.literal" }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}

{{- /* The input of scripts/setup.py. The keys lack the release's labels, by which some tools find what to prune. */}}
{{- define "kvraft.setupSettings" -}}
{{- $required := list }}
{{- $keys := list }}
{{- range $purpose, $name := include "kvraft.generatedKeys" . | fromJson }}
{{- if and (eq $purpose "backup") (include "kvraft.restoreSource" $) }}
{{- $required = append $required $name }}
{{- else }}
{{- $labels := include "kvraft.strings" (list $.Values.commonLabels) | fromYaml }}
{{- $metadata := dict "name" $name "labels" $labels "annotations" (include "kvraft.keep" $ | fromYaml) }}
{{- $keys = append $keys (dict "purpose" $purpose "metadata" $metadata "ifLost" (include "kvraft.lostKey" $name)) }}
{{- end }}
{{- end }}
{{- $claims := list }}
{{- $obsolete := list }}
{{- range include "kvraft.eachCell" (list . "kvraft.setupClaims") | replace "\n---\n" "\n" | fromYamlArray }}
{{- $claims = append $claims .claim }}
{{- $obsolete = concat $obsolete .obsolete }}
{{- end }}
{{- dict "requiredKeys" $required "keys" $keys "claims" $claims "obsoleteClaims" (default list $obsolete) | toJson }}
{{- end }}

{{- define "kvraft.setupClaims" }}
{{- if include "kvraft.restoring" . }}
- claim: {{ include "kvraft.restoredClaim" . | fromYaml | toJson }}
  obsolete: {{ include "kvraft.obsoleteClaims" . }}
{{- end }}
{{- end }}
