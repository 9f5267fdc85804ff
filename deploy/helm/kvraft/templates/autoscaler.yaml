{{- include "kvraft.complete" . }}
{{- $scaling := .Values.gateway.autoscaling | default dict }}
{{- if $scaling.maxReplicas }}
{{- $name := include "kvraft.name" . }}
{{- if or (not .Values.gateway.replicas) (lt (int $scaling.maxReplicas) (int .Values.gateway.replicas)) }}
{{- fail "gateway.replicas is the autoscaler's minimum: set it between 1 and gateway.autoscaling.maxReplicas" }}
{{- end }}
{{- /* `helm upgrade --reuse-values` does not supply the defaults of values that the installed chart lacked. */}}
{{- $targets := dict "cpu" (dig "cpuPercent" 70 $scaling) "memory" (dig "memoryPercent" 100 $scaling) }}
{{- if not (or $targets.cpu $targets.memory $scaling.streamsPerPod) }}
{{- fail "gateway.autoscaling needs a target: cpuPercent, memoryPercent or streamsPerPod" }}
{{- end }}
{{- range $resource, $percent := $targets }}
{{- $given := $.Values.gateway.resources | default dict }}
{{- if and $percent (not (or (dig "requests" $resource "" $given) (dig "limits" $resource "" $given))) }}
{{- fail (printf "gateway.autoscaling.%sPercent needs gateway.resources.requests.%s" $resource $resource) }}
{{- end }}
{{- end }}
{{- with include "kvraft.gatewayMemoryMax" . }}
{{- /* An autoscaler cannot see refused streams, and ignores a small excess. As for connections, the limit must be a quarter above the target. */}}
{{- $highest := div (mul . 80) (max 1 (include "kvraft.gatewayMemoryRequest" $)) }}
{{- if gt (int $targets.memory) $highest }}
{{- fail (printf "the gateways would refuse streams at %s MiB (gateway.memoryMaxPercent), before the autoscaler adds pods: set gateway.autoscaling.memoryPercent to at most %d, or raise gateway.resources.limits.memory" . $highest) }}
{{- end }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}-gateway}
  minReplicas: {{ .Values.gateway.replicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  metrics:
    {{- range $resource, $percent := $targets }}
    {{- if $percent }}
    - type: Resource
      resource: {name: {{ $resource }}, target: {type: Utilization, averageUtilization: {{ $percent }}}}
    {{- end }}
    {{- end }}
    {{- with $scaling.streamsPerPod }}
    - type: Pods
      pods: {metric: {name: kvraft_gateway_streams}, target: {type: AverageValue, averageValue: "{{ int . }}"}}
    {{- end }}
  behavior:
    # The devices of a removed pod reconnect at once, and new pods receive only new connections.
    scaleUp:
      policies: [{type: Percent, value: 100, periodSeconds: 60}]
    scaleDown:
      stabilizationWindowSeconds: 900
      policies: [{type: Pods, value: 1, periodSeconds: {{ $scaling.scaleDownSeconds | default 300 }}}]
{{- end }}
