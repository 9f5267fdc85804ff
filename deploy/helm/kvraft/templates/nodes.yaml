{{- include "kvraft.eachCell" (list . "kvraft.nodes") }}

{{- define "kvraft.nodes" -}}
{{- $name := include "kvraft.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations: # for the guard Job
    kvraft/template: {{ include "kvraft.nodeTemplate" . | sha256sum | quote }}
    kvraft/auth: {{ quote .Values.auth.enabled }}
    kvraft/owner: {{ include "kvraft.owner" . | quote }}
spec:
  replicas: {{ if include "kvraft.runsNodes" . }}{{ .Values.replicas }}{{ else }}0{{ end }}
  serviceName: {{ $name }}-nodes
  # Bootstrap needs all initial members, so pods must not wait for each other.
  podManagementPolicy: Parallel
  # The ordinals of the initial pods are their node IDs.
  ordinals: {start: 1}
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "kvraft.selector" . | nindent 6 }}
  template: {{- include "kvraft.nodeTemplate" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "kvraft.dataClaim" . | trim | nindent 8 }}
{{- end }}

{{- define "kvraft.nodeTemplate" -}}
{{ include "kvraft.podOf" (list . (merge (dict "serviceAccountName" (include "kvraft.serviceAccount" .)) .Values) "kvraft.nodePod") }}
{{- end }}

{{- define "kvraft.nodePod" }}
{{- $selector := dict "matchLabels" (include "kvraft.selector" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
metadata:
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations:
    # A configuration change triggers a rolling restart.
    kvraft/config: {{ toJson (list .Values.config (omit .Values.tls "existingSecrets") .Values.backups .Values.media .Values.defaults .Values.auth.enabled) | sha256sum | trunc 16 | quote }}
spec:
  terminationGracePeriodSeconds: 60
  affinity:
    podAntiAffinity:
      {{- if eq (toString .Values.podAntiAffinity) "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
      {{- end }}
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor # a tainted control plane would count as an empty machine
      labelSelector: {{ toJson $selector }}
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {{ toJson $selector }}
  containers:
    - name: kvraft
      args: [serve]
      env:
        - name: POD
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        - {name: KVRAFT_CONFIG, value: /etc/kvraft/config/pod-$(POD).toml}
        # Lets `kubectl exec POD -- kvctl status` work without a certificate or token.
        - {name: KVRAFT_ENDPOINTS, value: "unix:/run/kvraft/admin.sock"}
        {{- with $.Values.config.backup_volume | default (include "kvraft.backupClaim" .) }}
        # Another claim is a new location, and not a missing one.
        - {name: KVRAFT_BACKUP_VOLUME, value: {{ quote . }}}
        {{- end }}
      ports:
        - {name: clients, containerPort: 7001}
        - {name: peers, containerPort: 7002}
        - {name: ops, containerPort: {{ include "kvraft.opsPort" . }}}
      startupProbe: {{ include "kvraft.probe" (list "/startupz" (dict "periodSeconds" 5 "failureThreshold" 360) .Values.startupProbe) }}
      livenessProbe: {{ include "kvraft.probe" (list "/livez" (dict "periodSeconds" 10 "timeoutSeconds" 10 "failureThreshold" 3) .Values.livenessProbe) }}
      readinessProbe: {{ include "kvraft.probe" (list "/readyz" (dict "periodSeconds" 5 "timeoutSeconds" 3) .Values.readinessProbe) }}
      {{- include "kvraft.nodeContainer" . | trim | nindent 6 }}
  volumes: {{- include "kvraft.nodeVolumes" . | trim | nindent 4 }}
{{- end }}

{{- /* A node's probe. The argument is (list PATH DEFAULTS VALUES). */}}
{{- define "kvraft.probe" -}}
{{- $probe := set (index . 1) "httpGet" (dict "path" (first .) "port" "ops") }}
{{- range $key, $value := last . }}{{ if $value }}{{ $_ := set $probe $key $value }}{{ end }}{{ end }}
{{- toJson $probe }}
{{- end }}
