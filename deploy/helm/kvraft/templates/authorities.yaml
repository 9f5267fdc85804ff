{{- /* A CA for each port for which the values name neither an issuer nor a Secret. */ -}}
{{- include "kvraft.complete" . }}
{{- $name := include "kvraft.name" . }}
{{- $ports := include "kvraft.generatedAuthorities" . | fromJsonArray }}
{{- if $ports }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" . | nindent 4 }}
spec:
  selfSigned: {}
{{- end }}
{{- range $ports }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ . }}-ca
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-{{ . }}-ca
  secretName: {{ $name }}-{{ . }}-ca
  issuerRef: {name: {{ $name }}-self-signed, kind: Issuer}
  duration: 87600h
  # A renewal keeps the key, so that the certificates that it has signed stay valid.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-{{ . }}-ca
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
spec:
  ca: {secretName: {{ $name }}-{{ . }}-ca}
{{- end }}

{{- /* The issuerRef of a port's certificates. The argument is (list CONTEXT PORT). */}}
{{- define "kvraft.certificateIssuer" -}}
{{- $given := (get (first .).Values.tls (last .)).issuer }}
{{- if ($given).name }}{{ toYaml $given }}
{{- else }}{name: {{ include "kvraft.name" (dict "Release" (first .).Release) }}-{{ last . }}-ca, kind: Issuer}
{{- end }}
{{- end }}
