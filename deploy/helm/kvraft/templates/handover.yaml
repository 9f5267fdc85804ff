{{- /*
A hook for the upgrade that enables the autoscaler. The Deployment then loses `replicas`, which would reset it to one pod.
Rendering the current number instead would make a rollback shrink the gateways, or conflict with the autoscaler.
*/ -}}
{{- include "kvraft.complete" . }}
{{- $deployment := printf "%s-gateway" (include "kvraft.name" .) }}
{{- $replicas := 0 }}
{{- if and .Values.guardJob (.Values.gateway.autoscaling).maxReplicas }}
{{- $installed := lookup "apps/v1" "Deployment" .Release.Namespace $deployment }}
{{- range dig "metadata" "managedFields" list $installed }}
{{- if and (eq .operation "Apply") (not .subresource) (hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas") }}
{{- $replicas = int $installed.spec.replicas }}
{{- end }}
{{- end }}
{{- end }}
{{- if gt $replicas 1 }}
{{- $name := printf "%s-handover" (include "kvraft.name" .) }}
{{- $rule := dict "apiGroups" (list "apps") "resources" (list "deployments/scale") "resourceNames" (list $deployment) "verbs" (list "patch") }}
{{ include "kvraft.account" (list . $name (list $rule) (include "kvraft.hook" (list "pre-upgrade" 1) | fromYaml)) }}
---
{{ include "kvraft.hookJob" (list . $name (list "pre-upgrade" 2) "kvraft.handoverPod" (dict "deployment" $deployment "replicas" $replicas)) }}
{{- end }}

{{- define "kvraft.handoverPod" }}
metadata:
  labels: {kvraft/handover: {{ .Release.Name | quote }}}
  # A service mesh's sidecar would keep the Job from finishing.
  annotations: {sidecar.istio.io/inject: "false", linkerd.io/inject: disabled}
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "kvraft.name" . }}-handover
  automountServiceAccountToken: true
  containers:
    - name: handover
      command: {{ include "kvraft.apiScript" (list . "hand_over.py") }}
      env: [{name: DEPLOYMENT, value: {{ .deployment }}}, {name: REPLICAS, value: {{ quote .replicas }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}
