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
{{- $annotations := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" (include "kvraft.labels" . | fromYaml) "annotations" $annotations }}
{{- $context := merge (dict "deployment" $deployment "replicas" $replicas) (pick . "Release" "Chart" "Files") }}
{{- /* A hook runs before the ConfigMap of further CAs may exist. */}}
{{- $_ := set $context "Values" (set (deepCopy .Values) "trustedCa" dict) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [deployments/scale], resourceNames: [{{ $deployment }}], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}]
---
{{- $_ := merge (set $annotations "helm.sh/hook-weight" "2") (dict "helm.sh/hook-output-log-policy" "hook-failed") }}
apiVersion: batch/v1
kind: Job
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  backoffLimit: 0
  template: {{- include "kvraft.podOf" (list $context (include "kvraft.jobValues" . | fromYaml) "kvraft.handoverPod") | nindent 4 }}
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
      command: [python, -c, {{ .Files.Get "scripts/hand_over.py" | include "kvraft.literal" }}]
      env: [{name: DEPLOYMENT, value: {{ .deployment }}}, {name: REPLICAS, value: {{ quote .replicas }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}
