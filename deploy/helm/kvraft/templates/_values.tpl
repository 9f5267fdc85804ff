{{/* The values that `defaults` selects for a component, as JSON. The argument is (list ROOT COMPONENT). */}}
{{- define "kvraft.recommended" -}}
{{- $root := first . }}
{{- $found := dict }}
{{- with $root.Values.defaults }}
{{- range ($root.Files.Get "recommended.json" | fromJson).settings }}
{{- if and (eq .component (last $)) (not (kindIs "invalid" .value)) (semverCompare (printf "<=%s" $root.Values.defaults) .release) }}
{{- $_ := set $found .key .value }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/*
Completes .Values in place with those that `defaults` selects. Every template calls it first.
It also gives this chart its own copy of .Release, whose Name is `fullnameOverride` and whose HelmName is the release's.
`helm upgrade --reuse-values` does not supply the values that the installed chart lacked, so any newer one may be missing.
*/}}
{{- define "kvraft.complete" -}}
{{- $values := .Values }}
{{- if not .Release.HelmName }}
{{- $names := dict "Name" ($values.fullnameOverride | default .Release.Name) "HelmName" .Release.Name }}
{{- $_ := set . "Release" (mergeOverwrite (deepCopy .Release) $names) }}
{{- end }}
{{- range list "auth" "restore" "recover" "serviceAccount" "trustedCa" "jobs" "config" }}
{{- $_ := set $values . (get $values . | default dict) }}
{{- end }}
{{- $_ := set $values.auth "issuer" ($values.auth.issuer | default dict) }}
{{- $_ := set $values "livenessProbe" ($values.livenessProbe | default (dict "timeoutSeconds" nil)) }}
{{- with $values.defaults }}
{{- $releases := ($.Files.Get "recommended.json" | fromJson).releases }}
{{- $_ := set $values "defaults" (regexReplaceAll `^v?(\d+\.\d+)(\.\d+)?$` (toString .) "${1}") }}
{{- if not (has $values.defaults $releases) }}
{{- fail (printf "this chart has no defaults of release %v; it has %s" . (toJson $releases)) }}
{{- end }}
{{- end }}
{{- range $path, $value := include "kvraft.recommended" (list . "chart") | fromJson }}
{{- $keys := splitList "." $path }}
{{- $parent := $values }}
{{- range initial $keys }}{{ $parent = get $parent . | default dict }}{{ end }}
{{- if has (get $parent (last $keys)) (list nil "") }}{{ $_ := set $parent (last $keys) $value }}{{ end }}
{{- end }}
{{- if eq (toString (($values.resources).requests).cpu) "" }}{{ $_ := set $values.resources.requests "cpu" "1" }}{{ end }}
{{- end }}

{{/* Not empty if the nodes ask for client certificates. */}}
{{- define "kvraft.isMutual" -}}
{{ if and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}true{{ end }}
{{- end }}

{{/* Not empty if the nodes refuse anonymous callers, whatever their data. */}}
{{- define "kvraft.requiresAuth" -}}
{{ if or .Values.auth.enabled (eq (lower (toString .Values.config.require_auth)) "true") }}true{{ end }}
{{- end }}

{{/* A warning if the release can serve anonymous callers; otherwise empty. */}}
{{- define "kvraft.openWarning" -}}
{{- if not (include "kvraft.requiresAuth" .) -}}
WARNING: this release gives anonymous callers full access, also through its gateway, until auth is enabled and again if all volumes are lost. Set auth.enabled (docs/operating/kubernetes.md).
{{- end }}
{{- end }}

{{/* The limit of a disruption budget with these values, or empty if it is disabled. */}}
{{- define "kvraft.disruptionLimit" -}}
{{- $given := . | default dict }}
{{- if not (dig "enabled" true $given) }}
{{- else if not (kindIs "invalid" $given.minAvailable) }}minAvailable: {{ toJson $given.minAvailable }}
{{- else }}maxUnavailable: {{ dig "maxUnavailable" 1 $given | toJson }}
{{- end }}
{{- end }}

{{/* The last field of the port of a Service with these values, or empty. */}}
{{- define "kvraft.appProtocol" -}}
{{ with (. | default dict).appProtocol }}, appProtocol: {{ quote . }}{{ end }}
{{- end }}

{{/* A table as TOML, without its null values. */}}
{{- define "kvraft.toml" -}}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
