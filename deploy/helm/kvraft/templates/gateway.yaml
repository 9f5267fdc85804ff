{{- if .Values.gateway.replicas }}
{{- $mutual := and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}
{{- $name := include "kvraft.name" . }}
{{- $hook := .Values.gateway.hook | default dict }}
{{- if ne (empty $hook.url) (empty $hook.secret) }}
{{- fail "gateway.hook needs both url and secret" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-gateway
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  {{- if not (.Values.gateway.autoscaling).maxReplicas }}
  replicas: {{ .Values.gateway.replicas }}
  {{- end }}
  selector:
    matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: {kvraft/gateway: {{ .Release.Name | quote }}}
      {{- with .Values.gateway.podAnnotations }}
      annotations:
        {{- range $key, $value := . }}
        {{ $key | quote }}: {{ $value | quote }}
        {{- end }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: gateway
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          args:
            - gateway
            - --listen=[::]:8080
            - --insecure # the ingress terminates TLS
            - --metrics-address=[::]:9601
            - --log-format=json
            {{- if gt (int .Values.gateway.workers) 1 }}
            - --workers={{ .Values.gateway.workers }}
            {{- end }}
            {{- with include "kvraft.connectionsMax" . }}
            - --connections-max={{ . }}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --ca-file=/etc/kvraft/clients/ca.crt
            {{- end }}
            {{- if $mutual }}
            - --cert-file=/etc/kvraft/clients/tls.crt
            - --key-file=/etc/kvraft/clients/tls.key
            {{- end }}
            {{- range .Values.gateway.origins }}
            - --allow-origin={{ . }}
            {{- end }}
            {{- if $hook.url }}
            - {{ print "--hook-url=" $hook.url | quote }}
            - --hook-secret-file=/etc/kvraft/hook/secret
            - --hook-timeout={{ $hook.timeout | default "2s" }}
            {{- if $hook.content }}
            - --hook-content
            {{- end }}
            {{- if $hook.failOpen }}
            - --hook-fail-open
            {{- end }}
            {{- end }}
          env:
            - name: KVRAFT_ENDPOINTS
              value: {{ include "kvraft.endpoints" . | quote }}
          ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 9601}]
          # The metrics port stays reachable while clients hold every connection. A busy gateway can need over a second.
          livenessProbe: {httpGet: {path: /livez, port: metrics}, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5}
          # Lets the ingress drop the pod first, so that its devices reconnect to the others.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          resources: {{- toYaml .Values.gateway.resources | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          {{- if or .Values.tls.enabled $hook.url }}
          volumeMounts:
            {{- if $hook.url }}
            - {name: hook, mountPath: /etc/kvraft/hook, readOnly: true}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
            {{- end }}
      volumes:
          {{- end }}
          {{- if $hook.url }}
        - name: hook
          secret: {secretName: {{ $hook.secret | quote }}, defaultMode: 0440}
          {{- end }}
          {{- if .Values.tls.enabled }}
        - name: clients
          {{- if $mutual }}
          secret: {secretName: {{ $name }}-gateway-tls, defaultMode: 0440}
          {{- else }}
          secret: {secretName: {{ $name }}-clients-tls, defaultMode: 0440, items: [{key: ca.crt, path: ca.crt}]}
          {{- end }}
          {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-gateway
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  selector: {kvraft/gateway: {{ .Release.Name | quote }}}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-gateway
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # No gateway is ready while the cluster is down, which would block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-gateway
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {kvraft/gateway: {{ .Release.Name | quote }}}
  podMetricsEndpoints: [{port: metrics}]
{{- end }}
{{- end }}
