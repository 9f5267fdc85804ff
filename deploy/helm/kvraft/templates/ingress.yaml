{{- include "kvraft.complete" . }}
{{- $ingress := .Values.gateway.ingress | default dict }}
{{- if $ingress.host }}
{{- if not .Values.gateway.replicas }}
{{- fail "gateway.ingress needs gateway.replicas" }}
{{- else if not (and (include "kvraft.requiresAuth" .) (dig "require_auth" true (.Values.gateway.config | default dict))) }}
{{- fail "gateway.ingress would publish a cluster that can serve anonymous callers: set auth.enabled, or config.require_auth" }}
{{- end }}
{{- $name := include "kvraft.name" . }}
# While a release is being secured, the gateway's own Service still has pods that serve anonymous callers.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-public
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  {{- with (.Values.gateway.service).annotations }}
  annotations: {{- include "kvraft.strings" (list .) | nindent 4 }}
  {{- end }}
spec:
  selector: {kvraft/gateway: {{ .Release.Name | quote }}, kvraft/public: "true"}
  ports: [{name: http, port: 80, targetPort: http{{ include "kvraft.appProtocol" .Values.gateway.service }}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}-gateway
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{- include "kvraft.strings" (list .) | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      secretName: {{ $ingress.tlsSecret | default (printf "%s-ingress-tls" $name) | quote }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ $name }}-public, port: {name: http}}}}]
{{- end }}
