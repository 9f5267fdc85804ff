{{/*
A pod template, with the settings that all pods share. The argument has:
  root       the chart's context
  own        the component's values, such as nodeSelector and env
  metadata   its labels and annotations
  spec       the rest of the pod, which `own` overrides or extends
*/}}
{{- define "kvraft.pod" -}}
{{- $values := .root.Values }}
{{- $own := .own }}
{{- $spec := merge (deepCopy .spec) (dict "enableServiceLinks" false) }}
{{- $_ := set $spec "automountServiceAccountToken" (.spec.automountServiceAccountToken | default false) }}
{{- $user := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $_ := set $spec "securityContext" ($values.podSecurityContext | default $user) }}
{{- with $values.image.pullSecrets }}{{ $_ := set $spec "imagePullSecrets" . }}{{ end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" "topologySpreadConstraints" }}
{{- with get $own $key }}{{ $_ := set $spec $key . }}{{ end }}
{{- end }}
{{- with merge (deepCopy ($own.affinity | default dict)) (omit ($spec.affinity | default dict) (ternary "podAntiAffinity" "" (hasKey ($own.affinity | default dict) "podAntiAffinity"))) }}
{{- $_ := set $spec "affinity" . }}
{{- end }}
{{- $added := dict "env" $own.env "envFrom" $own.envFrom "volumeMounts" $own.extraVolumeMounts }}
{{- $volumes := concat ($spec.volumes | default list) ($own.extraVolumes | default list) }}
{{- $trust := dict }}
{{- with $values.trustedCa.configMap }}
{{- $items := list (dict "key" ($values.trustedCa.key | default "ca.crt") "path" "ca.crt") }}
{{- $volumes = append $volumes (dict "name" "trusted-ca" "configMap" (dict "name" . "items" $items)) }}
{{- $_ := set $trust "volumeMounts" (list (dict "name" "trusted-ca" "mountPath" "/etc/kvraft/trusted" "readOnly" true)) }}
{{- $_ := set $trust "env" (list (dict "name" "SSL_CERT_FILE" "value" "/etc/kvraft/trusted/ca.crt") (dict "name" "SSL_CERT_DIR" "value" "/etc/ssl/certs")) }}
{{- end }}
{{- $_ := unset $spec "volumes" }}
{{- with $volumes }}{{ $_ := set $spec "volumes" . }}{{ end }}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- range $container := concat ($spec.initContainers | default list) $spec.containers }}
{{- $_ := set $container "image" (include "kvraft.image" $.root) }}
{{- with $values.image.pullPolicy }}{{ $_ := set $container "imagePullPolicy" . }}{{ end }}
{{- $_ := set $container "securityContext" ($values.containerSecurityContext | default $restricted) }}
{{- range $key, $list := $added }}
{{- $all := concat (get $container $key | default list) (get $trust $key | default list) ($list | default list) }}
{{- $_ := unset $container $key }}
{{- with $all }}{{ $_ := set $container $key . }}{{ end }}
{{- end }}
{{- end }}
{{- $_ := set $spec "containers" (concat $spec.containers ($own.extraContainers | default list)) }}
{{- range $key, $value := $own.podSpec }}{{ $_ := set $spec $key $value }}{{ end -}}
metadata:
  labels: {{- include "kvraft.strings" (list $values.commonLabels $own.podLabels .metadata.labels) | nindent 4 }}
  {{- if or $own.podAnnotations .metadata.annotations }}
  annotations: {{- include "kvraft.strings" (list $own.podAnnotations .metadata.annotations) | nindent 4 }}
  {{- end }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}

{{/* The `pod` template for the metadata and spec that another template renders. The argument is (list CONTEXT OWN NAME). */}}
{{- define "kvraft.podOf" -}}
{{- $pod := include (last .) (first .) | fromYaml }}
{{- with $pod.Error }}{{ fail . }}{{ end }}
{{- include "kvraft.pod" (dict "root" (first .) "own" (index . 1) "metadata" $pod.metadata "spec" $pod.spec) }}
{{- end }}

{{- define "kvraft.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The nodes' service account, or empty for the namespace's default. */}}
{{- define "kvraft.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "kvraft.name" (dict "Release" .Release)) "" (eq .Values.serviceAccount.create true)) }}
{{- end }}

{{/* The values of a Job's pod, as YAML. */}}
{{- define "kvraft.jobValues" -}}
{{- merge (dict "podAnnotations" .Values.jobs.podAnnotations) (pick .Values "nodeSelector" "tolerations" "priorityClassName" "podLabels") | toYaml }}
{{- end }}

{{- define "kvraft.jobResources" -}}
{{ with .Values.jobs.resources }}{{ toJson . }}{{ else }}{requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}{{ end }}
{{- end }}

{{/* The values of a Job that works on a node's data. It also gets the node's access to the object stores. */}}
{{- define "kvraft.dataJobValues" -}}
{{- $own := merge (include "kvraft.jobValues" . | fromYaml) (pick .Values "env" "envFrom" "extraVolumes" "extraVolumeMounts" "podSpec") }}
{{- $_ := set $own "serviceAccountName" (include "kvraft.serviceAccount" .) }}
{{- $_ := set $own "affinity" (pick (.Values.affinity | default dict) "nodeAffinity") }}
{{- toYaml $own }}
{{- end }}

{{/* Soft constraints that spread the pods with these labels over machines and zones. */}}
{{- define "kvraft.spread" -}}
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
- {topologyKey: {{ . }}, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $ }}}}
{{- end }}
{{- end }}

{{/* Text for a container's command or env, in which Kubernetes would otherwise expand $(NAME) and $$. */}}
{{- define "kvraft.literal" -}}
{{ replace "$" "$$" . | toJson }}
{{- end }}

{{/* The volume `clients` of a caller of the nodes, or nothing without TLS. The argument is (list ROOT CALLER). */}}
{{- define "kvraft.callerVolume" -}}
{{- if include "kvraft.isMutual" (first .) }}
- {name: clients, secret: {secretName: {{ include "kvraft.tlsSecret" . | quote }}, defaultMode: 0440}}
{{- else if (first .).Values.tls.enabled }}
- {name: clients, secret: {secretName: {{ include "kvraft.tlsSecret" (list (first .) "clients") | quote }}, defaultMode: 0440, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
{{- end }}

{{/* The variables with which kvctl finds that volume. */}}
{{- define "kvraft.callerEnv" -}}
{{- if .Values.tls.enabled }}
- {name: KVRAFT_CA_FILE, value: /etc/kvraft/clients/ca.crt}
{{- end }}
{{- if include "kvraft.isMutual" . }}
- {name: KVRAFT_CERT_FILE, value: /etc/kvraft/clients/tls.crt}
- {name: KVRAFT_KEY_FILE, value: /etc/kvraft/clients/tls.key}
{{- end }}
{{- end }}
