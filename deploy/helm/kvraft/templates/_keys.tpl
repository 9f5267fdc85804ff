{{/* The names of the Secrets that the chart generates, by key, as JSON. */}}
{{- define "kvraft.generatedKeys" -}}
{{- $keys := dict }}
{{- $name := include "kvraft.name" . }}
{{- if and .Values.backups.archive (not .Values.backups.keySecret) }}{{ $_ := set $keys "backup" (printf "%s-backup-key" $name) }}{{ end }}
{{- if .Values.auth.issuer.generateKey }}{{ $_ := set $keys "signing" (printf "%s-signing-key" $name) }}{{ end }}
{{- toJson $keys }}
{{- end }}

{{/* The ports for which cert-manager generates a CA, as a JSON list. The nodes watch these, because it replaces a deleted one at once. */}}
{{- define "kvraft.generatedAuthorities" -}}
{{- $ports := list }}
{{- range list "clients" "peers" }}
{{- if and $.Values.tls.enabled (not ((get $.Values.tls .).issuer).name) (not (include "kvraft.ownTlsSecret" (list $ .))) }}{{ $ports = append $ports . }}{{ end }}
{{- end }}
{{- toJson $ports }}
{{- end }}

{{/* The error for a generated Secret that has been deleted. The argument is its name. */}}
{{- define "kvraft.lostKey" -}}
the Secret {{ . }} no longer exists, and is not generated again: create it from your copy of the key. For a new, empty cluster, delete the ConfigMap {{ . }} instead (docs/operating/kubernetes.md)
{{- end }}
