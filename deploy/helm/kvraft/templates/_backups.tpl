{{/* The bucket of the log archive, or empty. */}}
{{- define "kvraft.backupBucket" -}}
{{ regexFind "^s3://.+" (.Values.backups.archive | default "") }}
{{- end }}

{{/* The claim of the backup volume, or empty. */}}
{{- define "kvraft.backupClaim" -}}
{{- $claim := ternary "" (.Values.backups.archive | default "") (ne (include "kvraft.backupBucket" .) "") }}
{{- if and $claim .Values.backups.claimName (ne $claim .Values.backups.claimName) }}
{{- fail "backups.archive and backups.claimName name different claims: set only backups.archive" }}
{{- end }}
{{- $claim | default .Values.backups.claimName | default "" }}
{{- end }}

{{/* The Secret with the backup key, or empty. All cells share it. */}}
{{- define "kvraft.backupKeySecret" -}}
{{- if .Values.backups.keySecret }}{{ .Values.backups.keySecret }}
{{- else if .Values.backups.archive }}{{ include "kvraft.name" (dict "Release" .Release) }}-backup-key
{{- end }}
{{- end }}

{{/* Gives a container the S3 credentials. The media store and the archive read the same variables. */}}
{{- define "kvraft.credentials" -}}
{{- $secrets := list (.Values.media).credentialsSecret .Values.backups.credentialsSecret | compact | uniq }}
{{- if gt (len $secrets) 1 }}
{{- fail "media.credentialsSecret and backups.credentialsSecret must name the same Secret" }}
{{- end }}
{{- range $secrets }}envFrom: [{secretRef: {name: {{ . | quote }}}}]{{ end }}
{{- end }}

{{/* The value that names what to restore, or empty. */}}
{{- define "kvraft.restoreSource" -}}
{{- if and .Values.restore.file .Values.restore.until }}
{{- fail "set restore.file or restore.until, not both" }}
{{- else if .Values.restore.file }}restore.file
{{- else if .Values.restore.until }}restore.until
{{- end }}
{{- end }}

{{/* The same, but empty for a dry run, and while the cell is stopped so that its claims can be deleted. */}}
{{- define "kvraft.restoring" -}}
{{ if not (or .Values.restore.dryRun (include "kvraft.isStopped" .)) }}{{ include "kvraft.restoreSource" . }}{{ end }}
{{- end }}
