{{/*
Renders a template once per cell. The argument is (list ROOT NAME). The template receives the cell ID as `.cell`, and the
cell's values as `.Values`.
*/}}
{{- define "kvraft.eachCell" }}
{{- $root := first . }}
{{- $template := last . }}
{{- include "kvraft.complete" $root }}
{{- $count := int ($root.Values.cells | default 1) }}
{{- $perCell := $root.Values.perCell | default dict }}
{{- range $key, $_ := $perCell }}
{{- if ge (int $key) $count }}
{{- fail (printf "perCell.%s is set, but cells is %d" $key $count) }}
{{- end }}
{{- end }}
{{- $only := include "kvraft.restoredCell" $root }}
{{- if and $only (or (eq $count 1) (ge (int $only) $count)) }}
{{- fail (printf "restore.cell is %s, but cells is %d" $only $count) }}
{{- end }}
{{- range $cell := until $count }}
{{- $values := deepCopy $root.Values }}
{{- if and $only (ne (int $only) $cell) }}
{{- $_ := set $values "restore" dict }}
{{- end }}
{{- if ne (int $values.recover.cell) $cell }}
{{- $_ := set $values "recover" dict }}
{{- end }}
{{- if $cell }}
{{- $own := get $perCell (toString $cell) | default dict }}
{{- $_ := set $values "founders" (min $values.founders $values.replicas) }}
{{- $_ := set $values "replicas" ($own.founders | default $values.founders) }}
{{- $_ := set $values "invitations" dict }}
{{- $values = mergeOverwrite $values (deepCopy $own) }}
---
{{ end }}
{{- /* An empty invitation is none, because `--reuse-values` cannot remove a key. */}}
{{- range $pod, $invitation := $values.invitations }}{{ if not $invitation }}{{ $_ := unset $values.invitations $pod }}{{ end }}{{ end }}
{{- include $template (dict "Values" $values "Release" $root.Release "Chart" $root.Chart "Files" $root.Files "cell" $cell) }}
{{- end }}
{{- end }}

{{/* Not empty if there is more than one cell. */}}
{{- define "kvraft.isSharded" -}}
{{ if gt (int (.Values.cells | default 1)) 1 }}true{{ end }}
{{- end }}

{{/* The ID of the cell that is restored alone, or empty. */}}
{{- define "kvraft.restoredCell" -}}
{{ if and (include "kvraft.restoreSource" .) (not (kindIs "invalid" .Values.restore.cell)) }}{{ .Values.restore.cell }}{{ end }}
{{- end }}

{{/* Prefix of the values that apply to this cell only. */}}
{{- define "kvraft.valuesPrefix" -}}
{{ if .cell }}perCell.{{ .cell }}.{{ end }}
{{- end }}
