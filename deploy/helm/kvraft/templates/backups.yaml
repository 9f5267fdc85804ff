{{- /* The nodes of a sharded cluster make no scheduled backups, because all cells must be saved together. */ -}}
{{- if include "kvraft.hasBackupJob" . }}
{{- $name := include "kvraft.name" . }}
{{- $mutual := and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}
{{- $backups := .Values.backups }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  schedule: {{ $backups.schedule | default "15 3 * * *" | quote }}
  suspend: {{ not (empty (.Values.restore).file) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels: {kvraft/backup: {{ .Release.Name | quote }}}
        spec:
          # A backup is refused while a shard is moving.
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- include "kvraft.podSettings" . | trim | nindent 10 }}
          containers:
            - name: backup
              image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
              workingDir: /backups
              command:
                - sh
                - -ec
                - |
                  kvctl backup create "{{ .Release.Name }}-$(date -u +%Y%m%dT%H%M%SZ).cells"
                  {{- if $backups.keySecret }} --encryption-key /etc/kvraft/backups/key{{ end }}
                  ls -d {{ .Release.Name }}-????????T??????Z.cells | head -n -{{ $backups.keep | default 7 }} | xargs -r rm -r
              env:
                - {name: KVRAFT_ENDPOINTS, value: "{{ $name }}.{{ .Release.Namespace }}.svc:7001"}
                {{- if .Values.tls.enabled }}
                - {name: KVRAFT_CA_FILE, value: /etc/kvraft/clients/ca.crt}
                {{- end }}
                {{- if $mutual }}
                - {name: KVRAFT_CERT_FILE, value: /etc/kvraft/clients/tls.crt}
                - {name: KVRAFT_KEY_FILE, value: /etc/kvraft/clients/tls.key}
                {{- end }}
                {{- if $backups.tokenSecret }}
                {{- if not .Values.tls.enabled }}
                {{- fail "backups.tokenSecret needs tls.enabled: kvctl sends tokens only over TLS" }}
                {{- end }}
                - {name: KVRAFT_TOKEN_FILE, value: /etc/kvraft/token/token}
                {{- end }}
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- if .Values.tls.enabled }}
                - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
                {{- end }}
                {{- if $backups.keySecret }}
                - {name: backup-key, mountPath: /etc/kvraft/backups, readOnly: true}
                {{- end }}
                {{- if $backups.tokenSecret }}
                - {name: token, mountPath: /etc/kvraft/token, readOnly: true}
                {{- end }}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: {{ $backups.claimName }}}}
            {{- if $mutual }}
            - {name: clients, secret: {secretName: {{ $name }}-backup-tls, defaultMode: 0440}}
            {{- else if .Values.tls.enabled }}
            - {name: clients, secret: {secretName: {{ $name }}-clients-tls, defaultMode: 0440, items: [{key: ca.crt, path: ca.crt}]}}
            {{- end }}
            {{- with $backups.keySecret }}
            - {name: backup-key, secret: {secretName: {{ . }}, defaultMode: 0440}}
            {{- end }}
            {{- with $backups.tokenSecret }}
            - {name: token, secret: {secretName: {{ . }}, defaultMode: 0440}}
            {{- end }}
{{- if $mutual }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-backup
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-backup-tls
  issuerRef: {{- toYaml .Values.tls.clients.issuer | nindent 4 }}
  usages: [client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  commonName: {{ $name }}-backup
{{- end }}
{{- end }}
