{{- /*
The setup Job generates the backup key. One that an earlier chart generated as a manifest stays a manifest, because
Helm cannot roll back to a revision with an object that exists outside the release.
*/ -}}
{{- include "kvraft.complete" . }}
{{- with (include "kvraft.generatedKeys" . | fromJson).backup }}
{{- $installed := lookup "v1" "Secret" $.Release.Namespace . }}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $installed) $.Release.HelmName }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
  annotations: {{- include "kvraft.keep" $ | nindent 4 }}
immutable: true
data: {{ toJson $installed.data }}
{{- end }}
{{- end }}
