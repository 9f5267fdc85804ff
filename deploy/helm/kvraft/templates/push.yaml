{{- if (.Values.push).replicas }}
{{- if not (and .Values.push.providers .Values.push.keysSecret) }}
{{- fail "push.replicas needs push.providers and push.keysSecret" }}
{{- end }}
{{- if and .Values.push.tokenSecret (not .Values.tls.enabled) }}
{{- fail "push.tokenSecret needs tls.enabled: the worker sends no token in plaintext" }}
{{- end }}
{{- $mutual := and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}
{{- $name := include "kvraft.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-push
  labels: {{- include "kvraft.labels" . | nindent 4 }}
data:
  push.toml: |
    {{- include "kvraft.pushConfig" . | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-push
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.push.replicas }}
  selector:
    matchLabels: {kvraft/push: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: {kvraft/push: {{ .Release.Name | quote }}}
      # A worker reads its file only at the start.
      annotations: {checksum/config: {{ include "kvraft.pushConfig" . | sha256sum | quote }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "kvraft.podSettings" . | trim | nindent 6 }}
      containers:
        - name: push
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          args: [push, --config=/etc/kvraft/push/push.toml]
          {{- with .Values.push.env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports: [{name: metrics, containerPort: 9601}]
          livenessProbe: {httpGet: {path: /livez, port: metrics}, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, timeoutSeconds: 5}
          resources: {{- toYaml (.Values.push.resources | default dict) | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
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
            sources: [{configMap: {name: {{ $name }}-push}}, {secret: {name: {{ .Values.push.keysSecret | quote }}}}]
        {{- if $mutual }}
        - {name: clients, secret: {secretName: {{ $name }}-push-tls, defaultMode: 0440}}
        {{- else if .Values.tls.enabled }}
        - {name: clients, secret: {secretName: {{ $name }}-clients-tls, defaultMode: 0440, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- with .Values.push.tokenSecret }}
        - {name: token, secret: {secretName: {{ . | quote }}, defaultMode: 0440}}
        {{- end }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-push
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
{{- range $key, $value := .Values.push.settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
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
{{- range $key, $value := $settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
