{{- include "kvraft.eachCell" (list . "kvraft.recover") }}

{{- define "kvraft.recover" -}}
{{- with .Values.recover.pod }}
{{- $prefix := include "kvraft.valuesPrefix" $ }}
{{- if gt (int .) (int $.Values.replicas) }}
{{- fail (printf "recover.pod is %v, but the cell has %v pods" . $.Values.replicas) }}
{{- else if eq (toString $.Values.recover.logFrom) (printf "data-%s-%v" (include "kvraft.name" $) .) }}
{{- fail "recover.logFrom is the survivor's own claim: name that of the damaged node" }}
{{- else if and $.Values.recover.acceptDataLoss $.Values.invitations }}
{{- fail (printf "a recovery creates a new cluster: remove %sinvitations and set %sfounders to the number of replicas" $prefix $prefix) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kvraft.name" $ }}-{{ if $.Values.recover.acceptDataLoss }}recover{{ else }}inspect-{{ . }}{{ end }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" $ | nindent 4 }}
    kvraft/recover: {{ $.Release.Name | quote }}
spec:
  backoffLimit: 0
  template: {{- include "kvraft.podOf" (list $ (include "kvraft.dataJobValues" $ | fromYaml) "kvraft.recoverPod") | nindent 4 }}
{{- end }}
{{- end }}

{{- define "kvraft.recoverPod" }}
{{- $pod := .Values.recover.pod }}
{{- $logFrom := and .Values.recover.acceptDataLoss .Values.recover.logFrom }}
metadata:
  labels: {kvraft/recover: {{ .Release.Name | quote }}}
spec:
  restartPolicy: Never
  # It waits until the node has stopped and released its volume.
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: {{ include "kvraft.name" . }}-{{ $pod }}}}
  containers:
    - name: recover
      {{- if .Values.recover.acceptDataLoss }}
      command: [sh, -c, {{ .Files.Get "scripts/recover.sh" | include "kvraft.literal" }}, sh]
      env:
        - {name: CLUSTER_ID, value: {{ quote .Values.recover.acceptDataLoss }}}
        - {name: VOLUME, value: /data}
        {{- if $logFrom }}
        - {name: OTHER_VOLUME, value: /other}
        {{- end }}
      args: [recover, --config=/etc/kvraft/config/pod-{{ $pod }}.toml, --unsafe-new-cluster, --yes=acknowledged writes may be lost]
      {{- else }}
      command: [sh, -c, {{ include "kvraft.literal" `exec kvraft inspect --check "$KVRAFT_DATA_DIR"` }}]
      {{- end }}
      {{- include "kvraft.nodeContainer" . | trim | nindent 6 }}
        {{- if $logFrom }}
        - {name: other, mountPath: /other}
        {{- end }}
  volumes:
    {{- with $logFrom }}
    - {name: other, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    - {name: data, persistentVolumeClaim: {claimName: data-{{ include "kvraft.name" . }}-{{ $pod }}}}
    {{- include "kvraft.nodeVolumes" . | trim | nindent 4 }}
{{- end }}
