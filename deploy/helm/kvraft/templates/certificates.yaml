{{- $certificates := include "kvraft.eachCell" (list . "kvraft.certificates") }}
{{- /* Helm knows the kinds only if it has asked a cluster, which `helm template` does not. */}}
{{- $apis := .Capabilities.APIVersions }}
{{- if and (contains "kind: Certificate" $certificates) ($apis.Has "apps/v1/StatefulSet") (not ($apis.Has "cert-manager.io/v1")) }}
{{- fail "TLS needs certificates: install cert-manager, or name your own Secrets in tls.existingSecrets. To give every pod of the namespace full access in plaintext instead, set tls.enabled=false,auth.enabled=false (docs/operating/kubernetes.md)" }}
{{- end }}
{{- $certificates }}

{{- define "kvraft.certificates" -}}
{{- if .Values.tls.enabled }}
{{- $name := include "kvraft.name" . }}
{{- $domain := include "kvraft.domain" . }}
{{- $suffix := .Values.clusterDomain | default "cluster.local" }}
{{- $clients := include "kvraft.certificateIssuer" (list . "clients") | fromYaml }}
{{- $peers := include "kvraft.certificateIssuer" (list . "peers") | fromYaml }}
{{- if and (eq $clients.name $peers.name) (eq $clients.kind $peers.kind) }}
{{- fail "tls needs two issuers with separate CAs: tls.clients.issuer.name and tls.peers.issuer.name" }}
{{- end }}
{{- $hasOwnClients := include "kvraft.ownTlsSecret" (list . "clients") }}
{{- if not $hasOwnClients }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-clients
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-clients-tls
  issuerRef: {{- toYaml $clients | nindent 4 }}
  usages: [server auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  dnsNames:
    - {{ $name }}
    {{- range list $name (printf "*.%s-nodes" $name) }}
    - "{{ . }}.{{ $.Release.Namespace }}"
    - "{{ . }}.{{ $.Release.Namespace }}.svc"
    - "{{ . }}.{{ $.Release.Namespace }}.svc.{{ $suffix }}"
    {{- end }}
    {{- range .Values.tls.clients.dnsNames }}
    - {{ quote . }}
    {{- end }}
{{- end }}
{{- if not (include "kvraft.ownTlsSecret" (list . "peers")) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-peers
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-peers-tls
  issuerRef: {{- toYaml $peers | nindent 4 }}
  usages: [server auth, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  dnsNames: ["*.{{ $domain }}", "*.{{ $domain }}.{{ $suffix }}"]
{{- end }}
{{- range $caller, $isUsed := dict "gateway" .Values.gateway.replicas "balance" (.Values.balance).schedule "push" (.Values.push).replicas "admin" .Values.auth.enabled "service" .Values.auth.enabled }}
{{- if and (not $.cell) $isUsed $.Values.tls.clients.callersNeedCertificate (not (include "kvraft.ownTlsSecret" (list $ $caller))) }}
{{- if and $hasOwnClients (not ($.Values.tls.clients.issuer).name) }}
{{- fail (printf "the chart has no CA for the client port: set tls.existingSecrets.%s, or tls.clients.issuer" $caller) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $caller }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
spec:
  secretName: {{ $name }}-{{ $caller }}-tls
  issuerRef: {{- toYaml $clients | nindent 4 }}
  usages: [client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  commonName: {{ $name }}-{{ $caller }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
