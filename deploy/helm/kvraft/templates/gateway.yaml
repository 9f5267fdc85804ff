{{- include "kvraft.complete" . }}
{{- if .Values.gateway.replicas }}
{{- $name := include "kvraft.name" . }}
{{- $own := deepCopy .Values.gateway }}
{{- range list "nodeSelector" "tolerations" "priorityClassName" }}{{ $_ := set $own . (get $own . | default (get $.Values .)) }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
data: {{- include "kvraft.gatewayFiles" . | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  {{- if not (.Values.gateway.autoscaling).maxReplicas }}
  replicas: {{ .Values.gateway.replicas }}
  {{- end }}
  # A gateway is ready only after it has reached a leader, so one that cannot replaces none.
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector:
    matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
  template: {{- include "kvraft.podOf" (list . $own "kvraft.gatewayPod") | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  {{- with (.Values.gateway.service).annotations }}
  annotations: {{- include "kvraft.strings" (list .) | nindent 4 }}
  {{- end }}
spec:
  {{- with (.Values.gateway.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {kvraft/gateway: {{ .Release.Name | quote }}}
  ports: [{name: http, port: 80, targetPort: http{{ include "kvraft.appProtocol" .Values.gateway.service }}}]
{{- with include "kvraft.disruptionLimit" .Values.gateway.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
spec:
  {{ . }}
  # No gateway is ready while the cluster is down, which would block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {kvraft/gateway: {{ $.Release.Name | quote }}}
{{- end }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
  podMetricsEndpoints: [{port: metrics}]
{{- end }}
{{- end }}
