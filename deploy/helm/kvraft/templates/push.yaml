{{- include "kvraft.complete" . }}
{{- if (.Values.push).replicas }}
{{- if not (and .Values.push.providers .Values.push.keysSecret) }}
{{- fail "push.replicas needs push.providers and push.keysSecret" }}
{{- end }}
{{- if and .Values.push.tokenSecret (not .Values.tls.enabled) }}
{{- fail "push.tokenSecret needs tls.enabled: the worker sends no token in plaintext" }}
{{- end }}
{{- $own := deepCopy .Values.push }}
{{- range list "nodeSelector" "tolerations" "priorityClassName" }}{{ $_ := set $own . (get $own . | default (get $.Values .)) }}{{ end }}
{{- $name := include "kvraft.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-push
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
data:
  push.toml: |
    {{- include "kvraft.pushConfig" . | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-push
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.push.replicas }}
  selector:
    matchLabels: {kvraft/push: {{ .Release.Name | quote }}}
  template: {{- include "kvraft.podOf" (list . $own "kvraft.pushPod") | nindent 4 }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-push
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {kvraft/push: {{ .Release.Name | quote }}}
  podMetricsEndpoints: [{port: metrics}]
{{- end }}
{{- end }}

{{- define "kvraft.pushConfig" }}
endpoints = {{ include "kvraft.endpoints" . | toJson }}
metrics_address = "[::]:9601"
log_format = "json"
ttl = {{ .Values.push.ttl | default "1d" | toJson }}
{{- mergeOverwrite (include "kvraft.formerDefaults" . | fromJson) (.Values.push.settings | default dict) | include "kvraft.toml" }}
{{- if .Values.tls.enabled }}
ca_file = "../clients/ca.crt"
{{- if .Values.tls.clients.callersNeedCertificate }}
cert_file = "../clients/tls.crt"
key_file = "../clients/tls.key"
{{- end }}
{{- end }}
{{- if .Values.push.tokenSecret }}
token_file = "../token/token"
{{- end }}
{{- range $provider, $settings := .Values.push.providers }}
[providers.{{ toJson $provider }}]
{{- include "kvraft.toml" $settings }}
{{- end }}
{{- end }}

{{- define "kvraft.pushPod" }}
{{- $labels := dict "kvraft/push" .Release.Name }}
metadata:
  labels: {{ toJson $labels }}
  # A worker reads its file only at the start.
  annotations: {checksum/config: {{ include "kvraft.pushConfig" . | sha256sum | quote }}}
spec:
  topologySpreadConstraints: {{- include "kvraft.spread" $labels | trim | nindent 4 }}
  containers:
    - name: push
      args: [push, --config=/etc/kvraft/push/push.toml]
      ports: [{name: metrics, containerPort: 9601}]
      startupProbe: {httpGet: {path: /livez, port: metrics}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
      livenessProbe: {httpGet: {path: /livez, port: metrics}, timeoutSeconds: 5}
      readinessProbe: {httpGet: {path: /readyz, port: metrics}, timeoutSeconds: 5}
      resources: {{ toJson (.Values.push.resources | default dict) }}
      volumeMounts:
        - {name: config, mountPath: /etc/kvraft/push, readOnly: true}
        {{- if .Values.tls.enabled }}
        - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
        {{- end }}
        {{- if .Values.push.tokenSecret }}
        - {name: token, mountPath: /etc/kvraft/token, readOnly: true}
        {{- end }}
  volumes:
    - name: config
      projected:
        defaultMode: 0440
        sources: [{configMap: {name: {{ include "kvraft.name" . }}-push}}, {secret: {name: {{ .Values.push.keysSecret | quote }}}}]
    {{- include "kvraft.callerVolume" (list . "push") | nindent 4 }}
    {{- with .Values.push.tokenSecret }}
    - {name: token, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
{{- end }}
