{{- include "kvraft.eachCell" (list . "kvraft.nodes") }}

{{- define "kvraft.nodes" -}}
{{- $name := include "kvraft.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  replicas: {{ if include "kvraft.restoring" . }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-nodes
  # Bootstrap needs all initial members, so pods must not wait for each other.
  podManagementPolicy: Parallel
  # The ordinals of the initial pods are their node IDs.
  ordinals: {start: 1}
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "kvraft.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kvraft.labels" . | nindent 8 }}
      annotations:
        # A configuration change triggers a rolling restart.
        kvraft/config: {{ toJson (list .Values.config .Values.tls .Values.backups .Values.media) | sha256sum | trunc 16 | quote }}
        {{- range $key, $value := .Values.podAnnotations }}
        {{ $key | quote }}: {{ $value | quote }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      {{- include "kvraft.podSettings" . | trim | nindent 6 }}
      affinity:
        {{- with .Values.affinity }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "kvraft.selector" . | fromYaml)) }}
        podAntiAffinity:
          {{- if eq (toString .Values.podAntiAffinity) "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # a tainted control plane would count as an empty machine
          labelSelector:
            matchLabels: {{- include "kvraft.selector" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "kvraft.selector" . | nindent 14 }}
      containers:
        - name: kvraft
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          args: [serve]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - {name: KVRAFT_CONFIG, value: /etc/kvraft/config/pod-$(POD).toml}
            # Lets `kubectl exec {{ $name }}-1 -- kvctl status` work without a certificate or token.
            - {name: KVRAFT_ENDPOINTS, value: "unix:/run/kvraft/admin.sock"}
          {{- with include "kvraft.credentials" . }}
          {{ . }}
          {{- end }}
          ports:
            - {name: clients, containerPort: 7001}
            - {name: peers, containerPort: 7002}
            - {name: ops, containerPort: {{ include "kvraft.opsPort" . }}}
          startupProbe: {httpGet: {path: /startupz, port: ops}, periodSeconds: 5, failureThreshold: 360}
          livenessProbe: {httpGet: {path: /livez, port: ops}, periodSeconds: 10, failureThreshold: 3}
          readinessProbe: {httpGet: {path: /readyz, port: ops}, periodSeconds: 5, timeoutSeconds: 3}
          {{- include "kvraft.containerSettings" . | trim | nindent 10 }}
      volumes:
        {{- include "kvraft.volumes" . | trim | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "kvraft.dataClaim" . | trim | nindent 8 }}
{{- end }}
