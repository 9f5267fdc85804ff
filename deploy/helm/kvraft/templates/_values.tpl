{{/*
Completes .Values in place with the defaults of the null ones. Every template calls it first.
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
{{- /* In 0.9.0, only `defaults` turned these two on, so an upgrade must know whether the user has chosen them. */}}
{{- if not (hasKey $values "unchosen") }}
{{- $unchosen := list }}
{{- range list "tls" "auth" }}
{{- if kindIs "invalid" (get $values .).enabled }}
{{- $_ := set (get $values .) "enabled" true }}
{{- if not $values.defaults }}{{ $unchosen = append $unchosen . }}{{ end }}
{{- end }}
{{- end }}
{{- $_ := set $values "unchosen" $unchosen }}
{{- end }}
{{- if kindIs "invalid" $values.gateway.replicas }}
{{- $_ := set $values.gateway "replicas" (ternary 0 2 (empty (or $values.auth.enabled $values.defaults))) }}
{{- end }}
{{- if kindIs "invalid" $values.gateway.memoryMaxPercent }}{{ $_ := set $values.gateway "memoryMaxPercent" 80 }}{{ end }}
{{- if kindIs "invalid" $values.guardJob }}{{ $_ := set $values "guardJob" true }}{{ end }}
{{- if eq (toString (($values.resources).requests).cpu) "" }}{{ $_ := set $values.resources.requests "cpu" "250m" }}{{ end }}
{{- end }}

{{/* The removed values that are set, separated by commas. The schema still accepts them. */}}
{{- define "kvraft.removedValues" -}}
{{- $values := .Values }}
{{- $found := list }}
{{- range $name, $value := dict
  "defaults" ($values.defaults | default nil)
  "setupJob" $values.setupJob
  "strictChecks" $values.strictChecks
  "tls.watchAuthorities" $values.tls.watchAuthorities
  "gateway.inheritScheduling" $values.gateway.inheritScheduling
  "gateway.hook.failOpen" (($values.gateway.hook).failOpen | default nil) }}
{{- if not (kindIs "invalid" $value) }}{{ $found = append $found $name }}{{ end }}
{{- end }}
{{- join ", " $found }}
{{- end }}

{{/* The key `defaults` for a configuration file, as JSON. An image of 0.9.0 that `image.tag` names takes its safe settings from it. */}}
{{- define "kvraft.formerDefaults" -}}
{{ with .Values.defaults }}{{ dict "defaults" (toString .) | toJson }}{{ else }}{}{{ end }}
{{- end }}

{{/* Not empty if the nodes ask for client certificates. */}}
{{- define "kvraft.isMutual" -}}
{{ if and .Values.tls.enabled .Values.tls.clients.callersNeedCertificate }}true{{ end }}
{{- end }}

{{/* Not empty if these values of the nodes or gateways give them the setting `defaults`, which keeps a closed release closed. */}}
{{- define "kvraft.hasDefaults" -}}
{{ if (.config).defaults }}true{{ end }}{{ range .env }}{{ if eq .name "KVRAFT_DEFAULTS" }}true{{ end }}{{ end }}
{{- end }}

{{/* Fails if open nodes or gateways need an explicit `require_auth`. The argument is (list ROOT PREFIX THEIR-VALUES NEEDS-CERTIFICATE). */}}
{{- define "kvraft.checkOpen" -}}
{{- $prefix := index . 1 }}
{{- $own := index . 2 }}
{{- if not (kindIs "invalid" ($own.config).require_auth) }}
{{- else if and (has ($own.service).type (list "NodePort" "LoadBalancer")) (not (index . 3)) }}
{{- fail (printf "%sservice.type would publish a cluster that can serve anonymous callers: set auth.enabled, or confirm it with %sconfig.require_auth=false" $prefix $prefix) }}
{{- else if and $own.envFrom (not (first .).Values.defaults) }}
{{- fail (printf "%senvFrom may close this release with KVRAFT_DEFAULTS: set %sconfig.require_auth to true or false" $prefix $prefix) }}
{{- end }}
{{- end }}

{{/* Not empty if the nodes refuse anonymous callers, whatever their data. */}}
{{- define "kvraft.requiresAuth" -}}
{{- $isImplied := and (include "kvraft.hasDefaults" .Values) (not .Values.defaults) (kindIs "invalid" .Values.config.require_auth) }}
{{- if or .Values.auth.enabled $isImplied (eq (lower (toString .Values.config.require_auth)) "true") }}true{{ end }}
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
