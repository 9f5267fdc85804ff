{{/* A Kubernetes quantity, such as 512Mi or 1.5G, in MiB. */}}
{{- define "kvraft.mebibytes" -}}
{{- $unit := regexFind "[kKMGT]i?$" (toString .) }}
{{- $bytes := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- divf (mulf (trimSuffix $unit (toString .)) (get $bytes $unit)) 1048576 | int }}
{{- end }}

{{/* The memory to which the autoscaler's target refers, in MiB. */}}
{{- define "kvraft.gatewayMemoryRequest" -}}
{{- $given := .Values.gateway.resources | default dict }}
{{- dig "requests" "memory" "" $given | default (dig "limits" "memory" 0 $given) | include "kvraft.mebibytes" }}
{{- end }}

{{/* The size in MiB beyond which a gateway refuses new streams, or empty if it never does. */}}
{{- define "kvraft.gatewayMemoryMax" -}}
{{- $limit := dig "limits" "memory" 0 (.Values.gateway.resources | default dict) | include "kvraft.mebibytes" }}
{{- div (mul $limit .Values.gateway.memoryMaxPercent) 100 | default "" }}
{{- end }}

{{/*
A gateway's connection limit, or empty for its default. An autoscaler cannot see refused connections, so
the limit is a quarter above its targets, even for the cheapest connections: idle devices, taken as 14 KiB.
*/}}
{{- define "kvraft.connectionsMax" -}}
{{- $scaling := .Values.gateway.autoscaling | default dict }}
{{- if .Values.gateway.connectionsMax }}
{{- int .Values.gateway.connectionsMax }}
{{- else if $scaling.maxReplicas }}
{{- $request := include "kvraft.gatewayMemoryRequest" . }}
{{- $mebibytes := sub (div (mul $request (dig "memoryPercent" 100 $scaling) 125) 10000) (mul 80 (.Values.gateway.workers | default 1)) }}
{{- max 12000 (div (mul $mebibytes 1024) 14) (div (mul ($scaling.streamsPerPod | default 0) 125) 100) }}
{{- end }}
{{- end }}

{{/* The gateway's flags, as a JSON object with the list `flags`. */}}
{{- define "kvraft.gatewayFlags" -}}
{{- $gateway := .Values.gateway }}
{{- $hook := $gateway.hook | default dict }}
{{- if ne (empty $hook.url) (empty $hook.secret) }}
{{- fail "gateway.hook needs both url and secret" }}
{{- end }}
{{- /* The ingress terminates TLS. */}}
{{- $flags := list "--listen=[::]:8080" "--insecure" "--metrics-address=[::]:9601" }}
{{- if not ($gateway.config).log_format }}{{ $flags = append $flags "--log-format=json" }}{{ end }}
{{- if gt (int $gateway.workers) 1 }}{{ $flags = append $flags (printf "--workers=%d" (int $gateway.workers)) }}{{ end }}
{{- with include "kvraft.connectionsMax" . }}{{ $flags = append $flags (print "--connections-max=" .) }}{{ end }}
{{- with include "kvraft.gatewayMemoryMax" . }}{{ $flags = append $flags (printf "--memory-max=%sMiB" .) }}{{ end }}
{{- if .Values.tls.enabled }}{{ $flags = append $flags "--ca-file=/etc/kvraft/clients/ca.crt" }}{{ end }}
{{- if include "kvraft.isMutual" . }}
{{- $flags = concat $flags (list "--cert-file=/etc/kvraft/clients/tls.crt" "--key-file=/etc/kvraft/clients/tls.key") }}
{{- end }}
{{- range $gateway.origins }}{{ $flags = append $flags (print "--allow-origin=" .) }}{{ end }}
{{- if $hook.url }}
{{- $flags = concat $flags (list (print "--hook-url=" $hook.url) "--hook-secret-file=/etc/kvraft/hook/secret" (print "--hook-timeout=" ($hook.timeout | default "2s"))) }}
{{- if $hook.content }}{{ $flags = append $flags "--hook-content" }}{{ end }}
{{- if or $hook.failOpenOnOutage $hook.failOpen }}{{ $flags = append $flags "--hook-fail-open-on-outage" }}{{ end }}
{{- end }}
{{- $managed := list "endpoints" "policy_file" }}
{{- range $flags }}{{ $managed = append $managed (regexFind "[a-z][a-z-]*" . | replace "-" "_") }}{{ end }}
{{- range $key, $_ := $gateway.config }}
{{- if has $key $managed }}{{ fail (printf "gateway.config.%s is set by the chart: use the values of gateway" $key) }}{{ end }}
{{- end }}
{{- toJson (dict "flags" $flags) }}
{{- end }}

{{/* The entries of the gateway's ConfigMap. */}}
{{- define "kvraft.gatewayFiles" -}}
{{- $isClosed := or (include "kvraft.requiresAuth" .) (and (include "kvraft.hasDefaults" .Values.gateway) (not .Values.defaults)) }}
{{- if not $isClosed }}{{ include "kvraft.checkOpen" (list . "gateway." .Values.gateway false) }}{{ end }}
{{- $config := merge (dict "require_auth" (not (empty $isClosed))) (include "kvraft.formerDefaults" . | fromJson) }}
{{- $files := dict }}
{{- with .Values.gateway.policy }}
{{- $_ := set $config "policy_file" "/etc/kvraft/gateway/policy.toml" }}
{{- $_ := set $files "policy.toml" (include "kvraft.toml" . | trim) }}
{{- end }}
{{- $config = mergeOverwrite $config (.Values.gateway.config | default dict) }}
{{- set $files "gateway.toml" (include "kvraft.toml" $config | trim) | toYaml }}
{{- end }}

{{- define "kvraft.gatewayPod" }}
{{- $labels := dict "kvraft/gateway" .Release.Name }}
{{- $args := concat (list "gateway") (include "kvraft.gatewayFlags" . | fromJson).flags (list "--config=/etc/kvraft/gateway/gateway.toml") }}
{{- $hookSecret := (.Values.gateway.hook).secret }}
metadata:
  labels: {{ ternary dict (dict "kvraft/public" "true") (empty (.Values.gateway.ingress).host) | merge (deepCopy $labels) | toJson }}
  annotations: {checksum/config: {{ include "kvraft.gatewayFiles" . | sha256sum | quote }}}
spec:
  topologySpreadConstraints: {{- include "kvraft.spread" $labels | trim | nindent 4 }}
  containers:
    - name: gateway
      args: {{ toJson $args }}
      env:
        - {name: KVRAFT_ENDPOINTS, value: {{ include "kvraft.endpoints" . | quote }}}
      ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 9601}]
      # The metrics port stays reachable while clients hold every connection. A busy gateway can need over a second.
      startupProbe: {httpGet: {path: /livez, port: metrics}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
      livenessProbe: {httpGet: {path: /livez, port: metrics}, timeoutSeconds: 5}
      readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5}
      # Lets the ingress drop the pod first, so that its devices reconnect to the others.
      lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
      resources: {{ toJson (.Values.gateway.resources | default dict) }}
      volumeMounts:
        {{- if $hookSecret }}
        - {name: hook, mountPath: /etc/kvraft/hook, readOnly: true}
        {{- end }}
        {{- if .Values.tls.enabled }}
        - {name: clients, mountPath: /etc/kvraft/clients, readOnly: true}
        {{- end }}
        - {name: config, mountPath: /etc/kvraft/gateway, readOnly: true}
  volumes:
    {{- with $hookSecret }}
    - {name: hook, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    {{- include "kvraft.callerVolume" (list . "gateway") | nindent 4 }}
    - {name: config, configMap: {name: {{ include "kvraft.name" . }}-gateway}}
{{- end }}
