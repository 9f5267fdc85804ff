{{- include "kvraft.eachCell" (list . "kvraft.network") }}

{{- define "kvraft.network" -}}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kvraft.name" . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "kvraft.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: clients}, {port: peers}]
      from:
        - podSelector:
            matchLabels: {{- include "kvraft.selector" . | nindent 14 }}
        {{- if include "kvraft.isSharded" . }}
        - podSelector:
            matchLabels: {app.kubernetes.io/instance: {{ .Release.Name | quote }}}
            matchExpressions: [{key: app.kubernetes.io/name, operator: In, values: [kvraft, kvraft-cell]}]
        {{- end }}
    - ports: [{port: clients}]
      from:
        {{- if .Values.gateway.replicas }}
        - podSelector:
            matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
        {{- end }}
        {{- if (.Values.balance).schedule }}
        - podSelector:
            matchLabels: {kvraft/balance: {{ .Release.Name | quote }}}
        {{- end }}
        {{- if (.Values.push).replicas }}
        - podSelector:
            matchLabels: {kvraft/push: {{ .Release.Name | quote }}}
        {{- end }}
        {{- if .Values.auth.enabled }}
        - podSelector:
            matchLabels: {kvraft/configure: {{ .Release.Name | quote }}}
        {{- end }}
        {{- toYaml (.Values.networkPolicy.clients | default (list (dict "podSelector" dict))) | nindent 8 }}
    - ports: [{port: ops}]
      {{- with .Values.networkPolicy.monitoring }}
      from:
        - podSelector:
            matchLabels: {kvraft/guard: {{ $.Release.Name | quote }}}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
