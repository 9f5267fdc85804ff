{{- include "kvraft.eachCell" (list . "kvraft.config") }}

{{- define "kvraft.config" -}}
{{- /* One file per pod, in a Secret because invitations are credentials. */ -}}
{{- $name := include "kvraft.name" . }}
{{- $domain := include "kvraft.domain" . }}
{{- $keys := include "kvraft.managedConfig" . | fromJson }}
{{- range $key, $value := .Values.config }}
{{- if has $key (list "node_id" "initial_members" "members" "join") }}
{{- fail (printf "config.%s is set per pod: use founders, replicas and invitations" $key) }}
{{- end }}
{{- if eq $key "cell" }}
{{- fail "config.cell is set by the chart: use cells" }}
{{- end }}
{{- /* --set passes decimals and exponents as strings. */}}
{{- if and (kindIs "string" $value) (regexMatch "_(ratio|bytes|ms|max)$" $key) }}
{{- if regexMatch `^[0-9]*\.?[0-9]+([eE][-+]?[0-9]+)?$` $value }}
{{- $value = float64 $value }}
{{- else if regexMatch "_bytes(_max)?$" $key }}
{{- $isAuto := and (eq $key "memory_bytes_max") (eq (lower $value) "auto") }}
{{- if not (or $isAuto (regexMatch `(?i)^[0-9]+(\.[0-9]+)? ?([kmgt]i?)?b?$` $value)) }}
{{- fail (printf "config.%s must be a number of bytes or a size such as 200GiB, not %q" $key $value) }}
{{- end }}
{{- else if regexMatch "_ms(_max)?$" $key }}
{{- if not (regexMatch `^([0-9]+(\.[0-9]+)? ?(ms|[smhdw]))+$` $value) }}
{{- fail (printf "config.%s must be a number of milliseconds or a duration such as 24h, not %q" $key $value) }}
{{- end }}
{{- else }}
{{- fail (printf "config.%s must be a number, not %q" $key $value) }}
{{- end }}
{{- end }}
{{- if not (or (hasKey $keys $key) (kindIs "invalid" $value)) }}
{{- $_ := set $keys $key $value }}
{{- end }}
{{- end }}
{{- if not (include "kvraft.requiresAuth" .) }}{{ include "kvraft.checkOpen" (list . "" .Values (include "kvraft.isMutual" .)) }}{{ end }}
{{- $keys = mergeOverwrite (dict "require_auth" (not (empty (include "kvraft.requiresAuth" .)))) (include "kvraft.formerDefaults" . | fromJson) $keys }}
{{- $founders := min .Values.founders .Values.replicas }}
{{- with and (not .cell) (include "kvraft.openWarning" .) }}
# {{ . }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-config
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
stringData:
  {{- if .Values.auth.enabled }}
  initial-auth.json: {{ include "kvraft.initialAuth" . | quote }}
  {{- end }}
  {{- range $pod := untilStep 1 (int (add1 .Values.replicas)) 1 }}
  {{- $invitation := get $.Values.invitations (toString $pod) }}
  {{- if and (gt $pod (int $founders)) (not $invitation) }}
  {{- fail (printf "pod %d joins an existing cluster: set %sinvitations.%d to what `kvctl member add %s-%d.%s:7001 %s-%d.%s:7002` prints" $pod (include "kvraft.valuesPrefix" $) $pod $name $pod $domain $name $pod $domain) }}
  {{- end }}
  pod-{{ $pod }}.toml: |
    {{- with include "kvraft.configWarning" $ }}
    # {{ . }}
    {{- end }}
    {{- include "kvraft.toml" $keys | trim | nindent 4 }}
    {{- if $invitation }}
    join = {{ toJson $invitation }}
    {{- else }}
    node_id = {{ $pod }}
    initial_members = [
      {{- range $founder := untilStep 1 (int (add1 $founders)) 1 }}
      { id = {{ $founder }}, client_address = "{{ $name }}-{{ $founder }}.{{ $domain }}:7001", peer_address = "{{ $name }}-{{ $founder }}.{{ $domain }}:7002" },
      {{- end }}
    ]
    {{- end }}
  {{- end }}
{{- end }}
