{{- include "kvraft.complete" . }}
{{- if (.Values.balance).schedule }}
{{- if not (include "kvraft.isSharded" .) }}
{{- fail "balance.schedule needs more than one cell: set cells" }}
{{- end }}
{{- if and .Values.balance.tokenSecret (not .Values.tls.enabled) }}
{{- fail "balance.tokenSecret needs tls.enabled: kvctl sends no token in plaintext" }}
{{- end }}
{{- $name := include "kvraft.name" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 44 | trimSuffix "-" }}-balance
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.balance.schedule | quote }}
  suspend: {{ not (empty (include "kvraft.isInMaintenance" .)) }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  jobTemplate:
    spec:
      backoffLimit: 0 # the next run plans with new figures
      template: {{- include "kvraft.podOf" (list . (include "kvraft.jobValues" . | fromYaml) "kvraft.balancePod") | nindent 8 }}
{{- end }}

{{- define "kvraft.balancePod" }}
{{- $by := .Values.balance.by | default "load" }}
{{- $plan := list "kvctl" "shard" "plan" "--file=/plan/plan.json" (printf "--by=%s" $by) }}
{{- if and .Values.balance.tolerancePercent (ne $by "count") }}
{{- $plan = append $plan (printf "--tolerance=%d" (int .Values.balance.tolerancePercent)) }}
{{- end }}
metadata:
  labels: {kvraft/balance: {{ .Release.Name | quote }}}
spec:
  restartPolicy: Never
  initContainers:
    - name: plan
      command: {{ toJson $plan }}
      {{- include "kvraft.balanceContainer" . | trim | nindent 6 }}
  containers:
    - name: apply
      command: [kvctl, shard, apply, /plan/plan.json]
      {{- include "kvraft.balanceContainer" . | trim | nindent 6 }}
  volumes:
    - {name: plan, emptyDir: {}}
    {{- include "kvraft.callerVolume" (list . "balance") | nindent 4 }}
    {{- with .Values.balance.tokenSecret }}
    - {name: token, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
{{- end }}

{{- define "kvraft.balanceContainer" }}
env:
  - {name: KVRAFT_ENDPOINTS, value: "{{ include "kvraft.name" . }}.{{ .Release.Namespace }}.svc:7001"}
  {{- include "kvraft.callerEnv" . | nindent 2 }}
  {{- if .Values.balance.tokenSecret }}
  - {name: KVRAFT_TOKEN_FILE, value: /etc/kvraft/token/token}
  {{- end }}
resources: {{ include "kvraft.jobResources" . }}
volumeMounts:
  - {name: plan, mountPath: /plan}
  {{- if .Values.tls.enabled }}
  - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
  {{- end }}
  {{- if .Values.balance.tokenSecret }}
  - {name: token, mountPath: /etc/kvraft/token, readOnly: true}
  {{- end }}
{{- end }}
