{{- include "kvraft.eachCell" (list . "kvraft.services") }}

{{- define "kvraft.services" -}}
{{- $name := include "kvraft.name" . -}}
# The client endpoint: routes to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{- include "kvraft.strings" (list .) | nindent 4 }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{- include "kvraft.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7001, targetPort: clients{{ include "kvraft.appProtocol" .Values.service }}}
---
# Per-pod DNS names, published before readiness so that nodes can find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    kvraft/scraped: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "kvraft.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 7001{{ include "kvraft.appProtocol" .Values.service }}}
    - {name: peers, port: 7002}
    - {name: ops, port: {{ include "kvraft.opsPort" . }}}
{{- with include "kvraft.disruptionLimit" .Values.podDisruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
spec:
  {{ . }}
  selector:
    matchLabels: {{- include "kvraft.selector" $ | nindent 6 }}
{{- end }}
{{- end }}
