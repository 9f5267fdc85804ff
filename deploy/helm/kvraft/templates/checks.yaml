{{- /* Refuses values that contradict each other, and changes that would stop the service or split the cluster. */ -}}
{{- include "kvraft.complete" . }}
{{- $values := .Values }}
{{- $issuer := $values.auth.issuer }}
{{- $ownSecrets := $values.tls.existingSecrets | default dict }}
{{- $sources := list $issuer.generateKey $issuer.jwks $issuer.jwksUrl | compact | len }}
{{- if eq (toString $values.enabled) "false" }}
{{- fail (printf "enabled is false, but only a parent chart can omit this one: give its dependency `condition: %s.enabled`" .Chart.Name) }}
{{- else if eq (int $values.replicas) 0 }}
{{- fail "replicas is the number of members. To stop the nodes, set stopped=true" }}
{{- else if and (or $values.defaults $values.auth.enabled) (regexMatch `^v?0\.[0-7](\D|$)` (toString $values.image.tag)) }}
{{- fail (printf "defaults and auth.enabled need an image of 0.8.0 or later, but image.tag is %s" $values.image.tag) }}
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
{{- else if and $issuer.generateKey (not $values.setupJob) }}
{{- fail "auth.issuer.generateKey needs setupJob" }}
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
{{- $members := include "kvraft.eachCell" (list . "kvraft.leavingMembers") | replace "\n---\n" "\n" }}
{{- with print $members (include "kvraft.leavingCells" .) | fromYamlArray }}
{{- /* Readiness does not show whether these pods were removed with kvctl, so a Job asks them before the upgrade. */}}
{{- $context := merge (dict "leaving" .) (pick $ "Values" "Release" "Chart" "Files") }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "kvraft.name" $ }}-check
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvraft.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template: {{- include "kvraft.podOf" (list $context (include "kvraft.jobValues" $ | fromYaml) "kvraft.checkPod") | nindent 4 }}
{{- end }}

{{- define "kvraft.checkPod" }}
metadata:
  labels: {kvraft/check: {{ .Release.Name | quote }}}
  # A service mesh's sidecar would keep the Job, and with it the upgrade, from finishing.
  annotations: {sidecar.istio.io/inject: "false", linkerd.io/inject: disabled}
spec:
  restartPolicy: Never
  containers:
    - name: check
      command: [python, -c, {{ .Files.Get "scripts/check_removal.py" | include "kvraft.literal" }}]
      env: [{name: LEAVING, value: {{ toJson .leaving | include "kvraft.literal" }}}]
      resources: {{ include "kvraft.jobResources" . }}
{{- end }}

{{- /* The pods of the ready cells that the upgrade deletes, as a YAML list for the Job. A removed cell stays ready. */}}
{{- define "kvraft.leavingCells" }}
{{- range $cell := untilStep (int (.Values.cells | default 1)) 1024 1 }}
{{- $context := dict "Release" $.Release "cell" $cell }}
{{- $name := include "kvraft.name" $context }}
{{- $installed := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- if not $installed }}{{ break }}{{ end }}
{{- if dig "status" "readyReplicas" 0 $installed }}
{{- $problem := printf "%s is still serving. Before you lower cells, run `kvctl cell drain` and `kvctl cell remove`" $name }}
{{- if $.Values.strictChecks }}
{{- fail (printf "%s, and then `kubectl delete statefulset %s`" $problem $name) }}
{{- end }}
{{- $_ := set $context "Values" (dict "replicas" $installed.spec.replicas) }}
{{- range include "kvraft.nodeAddresses" (list $context (include "kvraft.opsPort" $)) | splitList "," }}
- {{ toJson (dict "kind" "cell" "address" . "problem" $problem) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The same for the ready members that a cell loses. A pod stays ready for a moment after `kvctl member remove`. */}}
{{- define "kvraft.leavingMembers" }}
{{- $name := include "kvraft.name" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $losesQuorum := le (mul 2 .Values.replicas) (dig "status" "readyReplicas" 0 $installed | int) }}
{{- $leaving := list }}
{{- if include "kvraft.runsNodes" . }}
{{- range $ordinal := untilStep (int (add1 .Values.replicas)) (int (add1 (dig "spec" "replicas" 0 $installed))) 1 }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $leaving = append $leaving $pod }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $leaving (or .Values.strictChecks $losesQuorum) }}
{{- $pod := first $leaving }}
{{- $problem := printf "%s is still a member. Run `kvctl member remove %s`, and lower replicas when that pod is no longer ready" $pod $pod }}
{{- if or .Values.strictChecks (gt (len $leaving) 1) }}
{{- fail $problem }}
{{- end }}
{{- $address := printf "%s.%s:%s" $pod (include "kvraft.domain" .) (include "kvraft.opsPort" .) }}
- {{ toJson (dict "kind" "member" "address" $address "problem" $problem) }}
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

{{- /* `helm template` cannot see the cluster, so with `strictChecks`, the values must show that a member was removed. */}}
{{- define "kvraft.checkMembers" }}
{{- $prefix := include "kvraft.valuesPrefix" . }}
{{- $remove := "Before you lower replicas, run `kvctl member remove` for each pod that leaves, and then" }}
{{- if and .Values.strictChecks (lt (int .Values.replicas) (int .Values.founders)) }}
{{- fail (printf "%sreplicas is less than %sfounders. %s set both. For a new release, only set both" $prefix $prefix $remove) }}
{{- end }}
{{- range $pod, $_ := .Values.invitations }}
{{- if and $.Values.strictChecks (gt (int $pod) (int $.Values.replicas)) }}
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
{{- $hadTls := false }}
{{- range $installed.spec.template.spec.volumes }}{{ $hadTls = or $hadTls (eq .name "peers") }}{{ end }}
{{- if and (gt $before 1) (ne $hadTls (not (empty .Values.tls.enabled))) }}
{{- fail "nodes with and without TLS cannot reach each other, so all must restart together. Upgrade with these values and stopped=true, and then without stopped (docs/operating/kubernetes-maintenance.md)" }}
{{- end }}
{{- $isChanged := ne (dig "metadata" "annotations" "kvraft/template" "" $installed) (include "kvraft.nodeTemplate" . | sha256sum) }}
{{- if and .Values.strictChecks $isChanged (gt $before 1) (not $ready) }}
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
