{{- include "kvraft.eachCell" (list . "kvraft.restore") }}

{{- define "kvraft.restore" -}}
{{- /* A Job rather than an init container, which would restore again whenever pod 1 lost its volume. */ -}}
{{- if include "kvraft.restoreSource" . }}
{{- if and (or .Values.restore.file .Values.restore.erasures) (not (include "kvraft.backupClaim" .)) }}
{{- fail "restore.file and restore.erasures are read from the backup volume: set backups.claimName" }}
{{- else if and .Values.restore.until (not .Values.backups.archive) }}
{{- fail "restore.until reads the log archive: set backups.archive" }}
{{- end }}
{{- $pod := include "kvraft.podOf" (list . (include "kvraft.dataJobValues" . | fromYaml) "kvraft.restorePod") }}
{{- if .Values.restore.dryRun }}
{{ include "kvraft.repeatedJob" (list . "dry-run" $pod 0) }}
{{- else if include "kvraft.restoring" . }}
{{- if .Values.invitations }}
{{- fail "a restore creates a new cluster: remove invitations and set founders to the number of replicas" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kvraft.name" . }}-restore
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvraft.labels" . | nindent 4 }}
    kvraft/restore: {{ .Release.Name | quote }}
spec:
  backoffLimit: 0
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "kvraft.restorePod" }}
{{- $until := .Values.restore.until }}
{{- $isDryRun := .Values.restore.dryRun }}
metadata:
  labels: {kvraft/{{ if $isDryRun }}dry-run{{ else }}restore{{ end }}: {{ .Release.Name | quote }}}
spec:
  restartPolicy: Never
  containers:
    - name: restore
      {{- if not $isDryRun }}
      command: [sh, -c, {{ .Files.Get "scripts/restore.sh" | include "kvraft.literal" }}, sh]
      env: [{name: VOLUME, value: /data}]
      {{- end }}
      args:
        - restore
        {{- if $until }}
        - --until={{ $until }}
        {{- else }}
        - {{ printf "/backups/%s" .Values.restore.file | quote }}
        {{- end }}
        - --config=/etc/kvraft/config/pod-1.toml
        {{- if .Values.restore.acceptResurrection }}
        - --accept-resurrection
        {{- else if and $until (not .Values.restore.erasures) }}
        {{- /* The archive has the erasures. */}}
        {{- else if and (include "kvraft.isSharded" .) (not .Values.restore.erasures) }}
        - --erasures=/backups
        {{- else }}
        - {{ .Values.restore.erasures | default (printf "%s-erasures.jsonl" .Release.Name) | printf "--erasures=/backups/%s" | quote }}
        {{- end }}
        {{- range dig "histories" list .Values.restore }}
        - {{ printf "--history=%s" . | quote }}
        {{- end }}
        {{- with (.Values.restore).skipLater }}
        - {{ join "," . | printf "--skip-later=%s" | quote }}
        {{- end }}
        {{- if (.Values.restore).acceptInconsistency }}
        - --accept-inconsistency
        {{- end }}
        {{- if include "kvraft.restoredCell" . }}
        - --rejoin
        {{- with dig "takeShards" "" .Values.restore | toString }}
        - --take-shards={{ . }}
        {{- end }}
        {{- end }}
        {{- if include "kvraft.backupKeySecret" . }}
        - --encryption-key=/etc/kvraft/backups/key
        {{- end }}
        {{- if .Values.restore.deletePushTokens }}
        - --delete-push-tokens
        {{- end }}
        {{- if $isDryRun }}
        - --dry-run
        {{- end }}
      {{- include "kvraft.nodeContainer" . | trim | nindent 6 }}
  volumes:
    - name: data
      {{- if $isDryRun }}
      ephemeral:
        volumeClaimTemplate:
          spec: {{- include "kvraft.dataClaim" . | trim | nindent 12 }}
      {{- else }}
      persistentVolumeClaim: {claimName: data-{{ include "kvraft.name" . }}-1}
      {{- end }}
    {{- include "kvraft.nodeVolumes" . | trim | nindent 4 }}
{{- end }}
