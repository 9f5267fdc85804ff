{{- /* Refuses values that contradict each other, and changes that would stop the service or split the cluster. */ -}}
{{- include "kvraft.complete" . }}
{{- $values := .Values }}
{{- $issuer := $values.auth.issuer }}
{{- $ownSecrets := $values.tls.existingSecrets | default dict }}
{{- $sources := list $issuer.generateKey $issuer.jwks $issuer.jwksUrl | compact | len }}
{{- $_ := include "kvraft.checkChoices" . }}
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
{{- $_ := include "kvraft.checkName" . }}
{{- $_ := include "kvraft.checkKeys" . }}
{{- $_ := include "kvraft.eachCell" (list . "kvraft.checkMembers") }}
{{- $_ := include "kvraft.eachCell" (list . "kvraft.checkNodes") }}
{{- $_ := include "kvraft.eachCell" (list . "kvraft.checkVolumes") }}
{{- $_ := include "kvraft.eachCell" (list . "kvraft.checkLeavingMembers") }}
{{- $_ := include "kvraft.checkLeavingCells" . }}

{{- /* A release that runs without TLS or auth must not get either by default, which would lock its clients out. */}}
{{- define "kvraft.checkChoices" }}
{{- $name := include "kvraft.name" . }}
{{- with and .Values.unchosen (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $config := lookup "v1" "Secret" $.Release.Namespace (printf "%s-config" $name) }}
{{- $lacking := list }}
{{- if and (has "tls" $.Values.unchosen) (not (include "kvraft.hasTls" .)) }}{{ $lacking = append $lacking "tls.enabled" }}{{ end }}
{{- if and (has "auth" $.Values.unchosen) (not (dig "data" "initial-auth.json" "" $config)) }}{{ $lacking = append $lacking "auth.enabled" }}{{ end }}
{{- with $lacking }}
{{- $stop := ternary ",stopped=true, and then stopped=false" "" (has "tls.enabled" .) }}
{{- fail (printf "%s runs without %s, whose default is true. To keep it so, set %s=false. To secure it, give your clients credentials, and set %s=true%s (docs/operating/kubernetes-maintenance.md)" $name (join " and " .) (join "=false," .) (join "=true," .) $stop) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Not empty if a StatefulSet's nodes use TLS. */}}
{{- define "kvraft.hasTls" -}}
{{ range .spec.template.spec.volumes }}{{ if eq .name "peers" }}true{{ end }}{{ end }}
{{- end }}

{{- /* A removed cell stays ready, so the user shows its removal by deleting its StatefulSet. */}}
{{- define "kvraft.checkLeavingCells" }}
{{- range $cell := untilStep (int (.Values.cells | default 1)) 1024 1 }}
{{- $name := include "kvraft.name" (dict "Release" $.Release "cell" $cell) }}
{{- $installed := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if not $installed }}{{ break }}{{ end }}
{{- if dig "status" "readyReplicas" 0 $installed }}
{{- fail (printf "%s is still serving. Before you lower cells, run `kvctl cell drain` and `kvctl cell remove`, and then `kubectl delete statefulset %s`" $name $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A pod stops being ready a moment after `kvctl member remove`. */}}
{{- define "kvraft.checkLeavingMembers" }}
{{- $name := include "kvraft.name" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if include "kvraft.runsNodes" . }}
{{- range $ordinal := untilStep (int (add1 .Values.replicas)) (int (add1 (dig "spec" "replicas" 0 $installed))) 1 }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "%s is still a member. Run `kvctl member remove %s`, and lower replicas when that pod is no longer ready" $pod $pod) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Under another name, the nodes would get new volumes. A parent can also have this chart again, under an alias.
Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
*/}}
{{- define "kvraft.checkName" }}
{{- if and .Release.IsUpgrade (not (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "kvraft.name" .))) }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := dig "spec" "selector" "matchLabels" dict . }}
{{- $instance := get $labels "app.kubernetes.io/instance" }}
{{- $owner := dig "metadata" "annotations" "kvraft/owner" (printf "%s/%s" $instance $.Chart.Name) . }}
{{- if and (eq $owner (include "kvraft.owner" $)) (eq (get $labels "app.kubernetes.io/name") "kvraft") }}
{{- fail (printf "fullnameOverride cannot change, because the nodes would start without their data: set it to %s (docs/operating/kubernetes.md)" $instance) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* `helm template` cannot see the cluster, so the values must show that a member was removed. */}}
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

{{- /* Compares the values with the running nodes. */}}
{{- define "kvraft.checkNodes" }}
{{- $name := include "kvraft.name" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := dig "spec" "replicas" 0 $installed | int }}
{{- $ready := dig "status" "readyReplicas" 0 $installed | int }}
{{- if and .Values.recover.pod (gt (mul 2 $ready) $before) }}
{{- fail (printf "%s has a quorum, so it needs no recovery: %d of %d nodes are ready" $name $ready $before) }}
{{- end }}
{{- if and $before (include "kvraft.runsNodes" .) }}
{{- $version := dig "metadata" "labels" "app.kubernetes.io/version" "" $installed }}
{{- if regexMatch `^0\.[0-8]\.` $version }}
{{- fail (printf "a release of %s has no rolling upgrade. Upgrade with stopped=true, then without stopped, and finalize (docs/operating/upgrades.md)" $version) }}
{{- end }}
{{- $hadTls := not (empty (include "kvraft.hasTls" $installed)) }}
{{- if and (gt $before 1) (ne $hadTls (not (empty .Values.tls.enabled))) }}
{{- fail "nodes with and without TLS cannot reach each other, so all must restart together. Upgrade with these values and stopped=true, and then without stopped (docs/operating/kubernetes-maintenance.md)" }}
{{- end }}
{{- $isChanged := ne (dig "metadata" "annotations" "kvraft/template" "" $installed) (include "kvraft.nodeTemplate" . | sha256sum) }}
{{- if and $isChanged (gt $before 1) (not $ready) }}
{{- fail (printf "no node of %s is ready, so a rolling restart cannot finish. Upgrade with these values and stopped=true, and then without stopped" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* After a restore or recovery, one pod must have the new data, and no other pod any, except for a log that the recovery reads. */}}
{{- define "kvraft.checkVolumes" }}
{{- $name := include "kvraft.name" . }}
{{- /* An ordinary upgrade needs no permission to read Jobs or claims. */}}
{{- $before := dig "spec" "replicas" 1 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $restore := and (not $before) (not (include "kvraft.isStopped" .)) (lookup "batch/v1" "Job" .Release.Namespace (printf "%s-restore" $name)) }}
{{- if and $restore (or (dig "status" "failed" 0 $restore) (and (include "kvraft.runsNodes" .) (not (dig "status" "succeeded" 0 $restore)))) }}
{{- fail (printf "job/%s-restore has not succeeded. To try again, set stopped=true first" $name) }}
{{- end }}
{{- if and $before .Values.restore.dryRun (include "kvraft.isStopped" .) (not .Release.IsInstall) }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (eq (dig "metadata" "labels" "kvraft/dry-run" "" .) $.Release.Name) (not (dig "status" "succeeded" 0 .)) }}
{{- fail (printf "job/%s has not succeeded, so the restore may fail too: read its log, and repeat the dry run" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- $source := 0 }}
{{- if include "kvraft.restoring" . }}
{{- $source = 1 }}
{{- else if .Values.recover.acceptDataLoss }}
{{- $source = int .Values.recover.pod }}
{{- end }}
{{- range $pod := untilStep 1 (int (add1 .Values.replicas)) 1 }}
{{- $claim := printf "data-%s-%d" $name $pod }}
{{- if and $source (ne $pod $source) (not (and $.Values.recover.pod (eq $claim (toString $.Values.recover.logFrom)))) (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim) }}
{{- fail (printf "the claim %s must be deleted first, because its data belongs to the earlier cluster (docs/operating/kubernetes-recovery.md)" $claim) }}
{{- end }}
{{- end }}
{{- end }}
