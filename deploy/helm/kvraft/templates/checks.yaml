{{- /* Refuses values that contradict each other. guard.yaml compares them with the running release. */ -}}
{{- include "kvraft.complete" . }}
{{- $values := .Values }}
{{- $issuer := $values.auth.issuer }}
{{- $ownSecrets := $values.tls.existingSecrets | default dict }}
{{- $sources := list $issuer.generateKey $issuer.jwks $issuer.jwksUrl | compact | len }}
{{- if eq (toString $values.enabled) "false" }}
{{- fail (printf "enabled is false, but only a parent chart can omit this one: give its dependency `condition: %s.enabled`" .Chart.Name) }}
{{- else if eq (int $values.replicas) 0 }}
{{- fail "replicas is the number of members. To stop the nodes, set stopped=true" }}
{{- else if and $values.auth.enabled (not (include "kvraft.isMutual" .)) }}
{{- fail "auth.enabled needs tls.enabled and tls.clients.callersNeedCertificate, because its principals authenticate with certificates. To manage auth yourself, set auth.enabled=false" }}
{{- else if and $ownSecrets (not $values.tls.enabled) }}
{{- fail "tls.existingSecrets needs tls.enabled" }}
{{- else if and $ownSecrets.peers (eq (toString $ownSecrets.peers) (toString $ownSecrets.clients)) }}
{{- fail "tls needs two Secrets with separate CAs: tls.existingSecrets.clients and tls.existingSecrets.peers" }}
{{- else if and (or $issuer.name $sources) (not $values.auth.enabled) }}
{{- fail "auth.issuer needs auth.enabled" }}
{{- else if ne $sources (ternary 0 1 (empty $issuer.name)) }}
{{- fail "auth.issuer needs a name, and one of generateKey, jwks and jwksUrl" }}
{{- else if and $values.recover.pod (include "kvraft.restoreSource" .) }}
{{- fail "set recover or restore, not both" }}
{{- else if and (eq (toString $values.stopped) "true") (include "kvraft.restoredCell" .) }}
{{- fail (printf "restore.cell restores only one cell, but all are stopped: clear restore.cell, or set stopped={%v}" $values.restore.cell) }}
{{- else if and $values.restore.dryRun (not (include "kvraft.restoreSource" .)) }}
{{- fail "restore.dryRun needs restore.until or restore.file" }}
{{- end }}
{{- range append (ternary $values.stopped list (kindIs "slice" $values.stopped)) $values.recover.cell }}
{{- if ge (int .) (int ($values.cells | default 1)) }}
{{- fail (printf "stopped or recover.cell names cell %v, but cells is %v" . $values.cells) }}
{{- end }}
{{- end }}
{{- $_ := include "kvraft.eachCell" (list . "kvraft.checkMembers") }}

{{- /* The values must show that a member was removed. */}}
{{- define "kvraft.checkMembers" }}
{{- $prefix := include "kvraft.valuesPrefix" . }}
{{- $remove := "Before you lower replicas, run `kvctl member remove` for each pod that leaves, and then" }}
{{- if lt (int .Values.replicas) (int .Values.founders) }}
{{- fail (printf "%sreplicas is less than %sfounders. %s set both. If no pod leaves, only set both" $prefix $prefix $remove) }}
{{- end }}
{{- range $pod, $_ := .Values.invitations }}
{{- if gt (int $pod) (int $.Values.replicas) }}
{{- fail (printf "%sinvitations.%s is set, but replicas is %v. %s remove its invitation" $prefix $pod $.Values.replicas $remove) }}
{{- end }}
{{- end }}
{{- end }}
