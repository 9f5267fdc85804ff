{{- include "kvraft.complete" . }}
{{- if and .Values.auth.enabled .Values.gateway.replicas }}
{{- $pod := include "kvraft.podOf" (list . (include "kvraft.jobValues" . | fromYaml) "kvraft.testPod") | fromYaml }}
{{- $_ := set $pod.metadata "name" (printf "%s-test" (include "kvraft.name" .)) }}
{{- $_ := set $pod.metadata "namespace" .Release.Namespace }}
apiVersion: v1
kind: Pod
{{ toYaml $pod }}
{{- end }}

{{- define "kvraft.testPod" }}
{{- $name := include "kvraft.name" . }}
{{- $issuer := .Values.auth.issuer }}
metadata:
  labels: {kvraft/test: {{ .Release.Name | quote }}}
  annotations: {helm.sh/hook: test}
spec:
  restartPolicy: Never
  containers:
    - name: test
      command: [python, -c, {{ .Files.Get "scripts/first_message.py" | include "kvraft.literal" }}]
      env:
        - {name: GATEWAY, value: "http://{{ $name }}-gateway.{{ .Release.Namespace }}.svc"}
        {{- if and $issuer.generateKey (not (or $issuer.audienceClaim $issuer.subjectClaim $issuer.userIdPrefix $issuer.requiredClaims)) }}
        - {name: ISSUER, value: {{ include "kvraft.literal" $issuer.name }}}
        - {name: AUDIENCE, value: {{ $issuer.audiences | default (list "chat") | first | include "kvraft.literal" }}}
        - {name: SIGNING_KEY, valueFrom: {secretKeyRef: {name: {{ $name }}-signing-key, key: key.pem}}}
        {{- end }}
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}
