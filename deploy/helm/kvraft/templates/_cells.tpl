{{/*
Renders a template once per cell. The argument is (list ROOT NAME). The template receives the cell ID as `.cell`, and the
cell's values as `.Values`.
*/}}
{{- define "kvraft.eachCell" }}
{{- $root := first . }}
{{- $template := last . }}
{{- $count := int ($root.Values.cells | default 1) }}
{{- $perCell := $root.Values.perCell | default dict }}
{{- range $key, $_ := $perCell }}
{{- if ge (int $key) $count }}
{{- fail (printf "perCell.%s is set, but cells is %d" $key $count) }}
{{- end }}
{{- end }}
{{- range $cell := until $count }}
{{- $values := deepCopy $root.Values }}
{{- if $cell }}
{{- $own := get $perCell (toString $cell) | default dict }}
{{- $_ := set $values "founders" (min $values.founders $values.replicas) }}
{{- $_ := set $values "replicas" ($own.founders | default $values.founders) }}
{{- $_ := set $values "invitations" dict }}
{{- $_ := set $values "restore" (dict "acceptResurrection" ($values.restore).acceptResurrection) }}
{{- $values = mergeOverwrite $values (deepCopy $own) }}
{{- if ne (empty $values.restore.file) (empty ($root.Values.restore).file) }}
{{- fail (printf "all cells are restored together: set both restore.file and perCell.%d.restore.file" $cell) }}
{{- end }}
---
{{ end }}
{{- include $template (dict "Values" $values "Release" $root.Release "Chart" $root.Chart "cell" $cell) }}
{{- end }}
{{- end }}

{{/* Prefix of the values that apply to this cell only. */}}
{{- define "kvraft.valuesPrefix" -}}
{{ if .cell }}perCell.{{ .cell }}.{{ end }}
{{- end }}
