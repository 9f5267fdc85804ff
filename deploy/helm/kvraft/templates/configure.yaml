{{- include "kvraft.complete" . }}
{{- if and .Values.auth.enabled (or .Values.auth.issuer.name (include "kvraft.isSharded" .)) (not (include "kvraft.isInMaintenance" .)) }}
{{ include "kvraft.repeatedJob" (list . "configure" (include "kvraft.podOf" (list . (include "kvraft.jobValues" . | fromYaml) "kvraft.configurePod")) 2) }}
{{- end }}

{{- define "kvraft.configurePod" }}
{{- $name := include "kvraft.name" . }}
{{- $issuer := .Values.auth.issuer }}
{{- $cells := include "kvraft.eachCell" (list . "kvraft.cellPeers") | replace "\n---\n" "\n" | fromYaml }}
{{- $settings := dict "principal" (printf "%s-admin" $name) "cells" $cells "issuer" (include "kvraft.issuerArguments" . | fromYamlArray) }}
{{- $_ := merge $settings (dict "replaced" (ternary "" ($issuer.replaces | default "") (eq (toString $issuer.replaces) (toString $issuer.name))) "expectsData" (not (empty .Values.restore.dryRun))) }}
{{- $_ := merge $settings (dict "name" ($issuer.name | default "") "prefix" ($issuer.userIdPrefix | default "")) }}
metadata:
  labels: {kvraft/configure: {{ .Release.Name | quote }}}
spec:
  restartPolicy: Never
  containers:
    - name: configure
      command: [python, -c, {{ .Files.Get "scripts/configure.py" | include "kvraft.literal" }}]
      workingDir: /tmp
      env:
        - {name: SETTINGS, value: {{ toJson $settings | include "kvraft.literal" }}}
        - {name: KVRAFT_ENDPOINTS, value: {{ include "kvraft.nodeAddresses" (list . 7001) | quote }}}
        {{- include "kvraft.callerEnv" . | nindent 8 }}
        {{- if $issuer.generateKey }}
        - {name: SIGNING_DIR, value: /etc/kvraft/signing}
        {{- else if $issuer.jwks }}
        - {name: JWKS, value: {{ ternary $issuer.jwks (toJson $issuer.jwks) (kindIs "string" $issuer.jwks) | include "kvraft.literal" }}}
        {{- end }}
      resources: {{ include "kvraft.jobResources" . }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
        {{- if $issuer.generateKey }}
        - {name: signing, mountPath: /etc/kvraft/signing, readOnly: true}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- include "kvraft.callerVolume" (list . "admin") | nindent 4 }}
    {{- if $issuer.generateKey }}
    - {name: signing, secret: {secretName: {{ $name }}-signing-key, defaultMode: 0440}}
    {{- end }}
{{- end }}

{{- define "kvraft.cellPeers" }}
{{- if .cell }}
"{{ .cell }}": {{ include "kvraft.nodeAddresses" (list . 7002) | splitList "," | toJson }}
{{- end }}
{{- end }}

{{- /* The arguments of `kvctl issuer set`, as a YAML list. */}}
{{- define "kvraft.issuerArguments" }}
{{- $issuer := .Values.auth.issuer }}
{{- if $issuer.name }}
{{- /* kvctl keeps the settings that it is not given, so the empty ones are passed too. */}}
{{- $flags := dict
  "jwks-url" ($issuer.jwksUrl | default "")
  "audience-claim" ($issuer.audienceClaim | default "")
  "subject-claim" ($issuer.subjectClaim | default "")
  "user-id-prefix" ($issuer.userIdPrefix | default "")
  "login-time-claim" ($issuer.loginTimeClaim | default "auth_time") }}
{{- if not (kindIs "invalid" $issuer.operationsPerSecond) }}
{{- $_ := set $flags "operations-per-second" (int $issuer.operationsPerSecond) }}
{{- end }}
{{- range $flag, $value := $flags }}
- {{ printf "--%s=%v" $flag $value | toJson }}
{{- end }}
{{- range $issuer.audiences | default (list "chat") }}
- {{ print "--audience=" . | toJson }}
{{- end }}
{{- range $issuer.requiredClaims }}
- {{ print "--require-claim=" . | toJson }}
{{- else }}
- --no-required-claims
{{- end }}
{{- if $issuer.sharedUsers }}
- --shared-users
{{- end }}
- --
- {{ toJson $issuer.name }}
{{- if or $issuer.generateKey $issuer.jwks }}
- jwks.json
{{- end }}
{{- end }}
{{- end }}
