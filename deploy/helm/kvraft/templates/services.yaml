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
    - {name: grpc, port: 7001, targetPort: clients}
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
    - {name: clients, port: 7001}
    - {name: peers, port: 7002}
    - {name: ops, port: {{ include "kvraft.opsPort" . }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "kvraft.selector" . | nindent 6 }}
{{- end }}
