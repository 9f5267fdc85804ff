{{- if (.Values.balance).schedule }}
{{- if not (include "kvraft.isSharded" .) }}
{{- fail "balance.schedule needs more than one cell: set cells" }}
{{- end }}
{{- if and .Values.balance.tokenSecret (not .Values.tls.enabled) }}
{{- fail "balance.tokenSecret needs tls.enabled: kvctl sends no token in plaintext" }}
{{- end }}
{{- $name := include "kvraft.name" . }}
{{- $by := .Values.balance.by | default "load" }}
{{- $plan := list "kvctl" "shard" "plan" "--file=/plan/plan.json" (printf "--by=%s" $by) }}
{{- if and .Values.balance.tolerancePercent (ne $by "count") }}
{{- $plan = append $plan (printf "--tolerance=%d" (int .Values.balance.tolerancePercent)) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 44 | trimSuffix "-" }}-balance
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.balance.schedule | quote }}
  suspend: {{ not (empty (include "kvraft.restoring" .)) }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  jobTemplate:
    spec:
      backoffLimit: 0 # the next run plans with new figures
      template:
        metadata:
          labels: {kvraft/balance: {{ .Release.Name | quote }}}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- include "kvraft.podSettings" . | trim | nindent 10 }}
          initContainers:
            - name: plan
              command: {{ toJson $plan }}
              {{- include "kvraft.balanceContainer" . | trim | nindent 14 }}
          containers:
            - name: apply
              command: [kvctl, shard, apply, /plan/plan.json]
              {{- include "kvraft.balanceContainer" . | trim | nindent 14 }}
          volumes:
            - {name: plan, emptyDir: {}}
            {{- if and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}
            - {name: clients, secret: {secretName: {{ $name }}-balance-tls, defaultMode: 0440}}
            {{- else if .Values.tls.enabled }}
            - {name: clients, secret: {secretName: {{ $name }}-clients-tls, defaultMode: 0440, items: [{key: ca.crt, path: ca.crt}]}}
            {{- end }}
            {{- with .Values.balance.tokenSecret }}
            - {name: token, secret: {secretName: {{ . }}, defaultMode: 0440}}
            {{- end }}
{{- end }}

{{- define "kvraft.balanceContainer" }}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
env:
  - {name: KVRAFT_ENDPOINTS, value: "{{ include "kvraft.name" . }}.{{ .Release.Namespace }}.svc:7001"}
  {{- if .Values.tls.enabled }}
  - {name: KVRAFT_CA_FILE, value: /etc/kvraft/clients/ca.crt}
  {{- if .Values.tls.clients.callersNeedCertificate }}
  - {name: KVRAFT_CERT_FILE, value: /etc/kvraft/clients/tls.crt}
  - {name: KVRAFT_KEY_FILE, value: /etc/kvraft/clients/tls.key}
  {{- end }}
  {{- end }}
  {{- if .Values.balance.tokenSecret }}
  - {name: KVRAFT_TOKEN_FILE, value: /etc/kvraft/token/token}
  {{- end }}
resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
volumeMounts:
  - {name: plan, mountPath: /plan}
  {{- if .Values.tls.enabled }}
  - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
  {{- end }}
  {{- if .Values.balance.tokenSecret }}
  - {name: token, mountPath: /etc/kvraft/token, readOnly: true}
  {{- end }}
{{- end }}
