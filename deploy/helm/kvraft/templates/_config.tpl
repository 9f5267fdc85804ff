{{/* Probes reach only a wildcard address. "[::]" accepts both IPv4 and IPv6. */}}
{{- define "kvraft.opsAddress" -}}
{{ regexFind `^(0\.0\.0\.0|\[::\]):[0-9]+$` (toString (.Values.config).ops_address) | default "[::]:9601" }}
{{- end }}

{{- define "kvraft.opsPort" -}}
{{ include "kvraft.opsAddress" . | splitList ":" | last }}
{{- end }}

{{/* Settings that the chart manages, as JSON. gRPC treats 0.0.0.0 as the dual-stack wildcard. */}}
{{- define "kvraft.managedConfig" -}}
{{- $own := dict
  "cluster_name" .Release.Name
  "data_dir" "/data"
  "client_address" "0.0.0.0:7001"
  "peer_address" "0.0.0.0:7002"
  "ops_address" (include "kvraft.opsAddress" .)
  "local_socket" "/run/kvraft/admin.sock"
  "log_format" ((.Values.config).log_format | default "json") }}
{{- if .cell }}
{{- $_ := set $own "cell" .cell }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- $_ := set $own "require_auth" true }}
{{- $_ := set $own "initial_auth_file" "/etc/kvraft/config/initial-auth.json" }}
{{- end }}
{{- if .Values.tls.enabled }}
{{- $_ := set $own "tls_cert_file" "/etc/kvraft/clients/tls.crt" }}
{{- $_ := set $own "tls_key_file" "/etc/kvraft/clients/tls.key" }}
{{- if .Values.tls.clients.callersNeedCertificate }}
{{- $_ := set $own "tls_client_ca_file" "/etc/kvraft/clients/ca.crt" }}
{{- end }}
{{- $_ := set $own "peer_tls_cert_file" "/etc/kvraft/peers/tls.crt" }}
{{- $_ := set $own "peer_tls_key_file" "/etc/kvraft/peers/tls.key" }}
{{- $_ := set $own "peer_tls_ca_file" "/etc/kvraft/peers/ca.crt" }}
{{- range include "kvraft.generatedAuthorities" . | fromJsonArray }}
{{- $_ := set $own (ternary "peer_tls_issuer_file" "tls_issuer_file" (eq . "peers")) (printf "/etc/kvraft/authorities/%s.crt" .) }}
{{- end }}
{{- else }}
{{- $_ := set $own "insecure" true }}
{{- end }}
{{- if include "kvraft.backupClaim" . }}
{{- $_ := set $own "backup_directory" "/backups" }}
{{- end }}
{{- if .Values.backups.archive }}
{{- $_ := set $own "backup_archive_interval_ms" ((.Values.config).backup_archive_interval_ms | default "10s") }}
{{- end }}
{{- with include "kvraft.backupBucket" . }}
{{- $_ := set $own "backup_archive_store" . }}
{{- end }}
{{- if include "kvraft.backupKeySecret" . }}
{{- $_ := set $own "backup_key_file" "/etc/kvraft/backups/key" }}
{{- end }}
{{- if and (.Values.media).bucket (.Values.media).claimName }}
{{- fail "set media.bucket or media.claimName, not both" }}
{{- else if or (.Values.media).bucket (.Values.media).claimName }}
{{- $_ := set $own "media_store" (.Values.media.bucket | default "/media") }}
{{- end }}
{{- toJson $own }}
{{- end }}

{{/* A warning about entries of `config` that conflict with the managed settings; empty if there are none. */}}
{{- define "kvraft.configWarning" -}}
{{- $managed := include "kvraft.managedConfig" . | fromJson }}
{{- $ignored := list }}
{{- range $key, $value := .Values.config }}
{{- if and (hasKey $managed $key) (ne (toString $value) (toString (get $managed $key))) }}
{{- $ignored = append $ignored (printf "config.%s" $key) }}
{{- end }}
{{- end }}
{{- with $ignored }}WARNING: managed by the chart and ignored: {{ join ", " . }}{{ end }}
{{- end }}

{{/* The file with which a new cluster starts. Its principals authenticate with the certificates of the same names. */}}
{{- define "kvraft.initialAuth" -}}
{{- $name := include "kvraft.name" (dict "Release" .Release) }}
{{- $principals := list }}
{{- range $caller, $roles := dict "admin" (list "admin") "service" (list "service" "user-admin") "push" (list "push") "balance" (list "operator") }}
{{- $principals = append $principals (dict "name" (printf "%s-%s" $name $caller) "roles" $roles) }}
{{- end }}
{{- $roles := list
  (dict "name" "user-admin" "grants" (list (dict "access" "ACCESS_ADMIN" "users" "")))
  (dict "name" "push" "grants" (list (dict "access" "ACCESS_WRITE" "resource" "RESOURCE_PUSH_FEED"))) }}
{{- dict "roles" $roles "principals" $principals "admin_certificate" (printf "%s-admin" $name) | toJson }}
{{- end }}
