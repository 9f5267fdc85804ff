{{- include "kvraft.eachCell" (list . "kvraft.restore") }}

{{- define "kvraft.restore" -}}
{{- /* A Job rather than an init container, which would restore again whenever pod 1 lost its volume. */ -}}
{{- if include "kvraft.restoring" . }}
{{- $until := .Values.restore.until }}
{{- $claim := include "kvraft.backupClaim" . }}
{{- if and (or .Values.restore.file .Values.restore.erasures) (not $claim) }}
{{- fail "restore.file and restore.erasures are read from the backup volume: set backups.claimName" }}
{{- else if and $until (not .Values.backups.archive) }}
{{- fail "restore.until reads the log archive: set backups.archive" }}
{{- end }}
{{- if .Values.invitations }}
{{- fail "a restore creates a new cluster: remove invitations and set founders to the number of replicas" }}
{{- end }}
{{- $name := include "kvraft.name" . }}
# The StatefulSet adopts this claim by name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-1
  labels: {{- include "kvraft.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  {{- include "kvraft.dataClaim" . | trim | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "kvraft.podSettings" . | trim | nindent 6 }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: restore
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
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
          {{- with and $until (include "kvraft.credentials" .) }}
          {{ . }}
          {{- end }}
          {{- include "kvraft.containerSettings" . | trim | nindent 10 }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-1}}
        {{- include "kvraft.volumes" . | trim | nindent 8 }}
{{- end }}
{{- end }}
