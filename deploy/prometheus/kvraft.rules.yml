# Prometheus alerts. The comment above each is its runbook, which `make docs` copies to docs/operating/monitoring.md.
# Tests are in kvraft.test.yml.
# Expressions group by `job`: use one scrape job per cluster, or per cell if it is sharded.
groups:
  - name: kvraft
    rules:
      # No node of a cluster is being scraped. The rule remembers each cluster for a week. Check the Prometheus targets,
      # then `kvctl health --cluster` and the nodes' [exit codes](operations.md#stopping). After decommissioning a cluster,
      # silence this alert for a week.
      - alert: KvraftNotScraped
        expr: |
          count by (job) (last_over_time(kvraft_build_info[7d])) unless count by (job) (kvraft_build_info)
          or absent(last_over_time(kvraft_build_info[7d]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.job }}{{ . }}: {{ end }}no kvraft node is being scraped."
          runbook: docs/operating/monitoring.md#kvraftnotscraped

      # Only stale reads succeed. A majority is down, or the peer addresses are unreachable. Start the missing nodes; if disks
      # are lost, see [recovery.md](recovery.md).
      - alert: KvraftNoLeader
        expr: max by (job) (kvraft_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the cluster has no leader and rejects writes."
          runbook: docs/operating/monitoring.md#kvraftnoleader

      # One more failure causes quorum loss. Bring back the missing node before any upgrade or restart.
      - alert: KvraftMajorityAtRisk
        expr: |
          kvraft_raft_active_voters < kvraft_raft_voters
          and kvraft_raft_active_voters <= floor(kvraft_raft_voters / 2) + 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: one more node failure will cause quorum loss."
          runbook: docs/operating/monitoring.md#kvraftmajorityatrisk

      # The member has not responded to the leader for 5 minutes. If its machine is lost,
      # [replace it](membership.md#replace-a-member).
      - alert: KvraftMemberDown
        expr: kvraft_raft_member_active == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader cannot reach node {{ $labels.member }}."
          runbook: docs/operating/monitoring.md#kvraftmemberdown

      # The node runs but is [not healthy](observability.md#readiness). `kvctl alarm list` gives the remedy.
      - alert: KvraftNodeUnhealthy
        expr: max by (job, kind, member) (kvraft_alarm{kind=~"disk-stalled|no-leader|leader-unreachable|member-behind"}) == 1
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: node {{ $labels.member }} is unhealthy: {{ $labels.kind }}."
          runbook: docs/operating/monitoring.md#kvraftnodeunhealthy

      # The leader changes frequently, usually because of disk stalls, CPU stalls or packet loss. If round trips exceed 60 ms,
      # raise `election_timeout_ms` on all nodes.
      - alert: KvraftElections
        expr: max by (job) (changes(kvraft_raft_term[10m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} elections in ten minutes."
          runbook: docs/operating/monitoring.md#kvraftelections

      # The node cannot keep up because its disk or CPU is slow or contended. Its stale reads return old data.
      - alert: KvraftNodeBehind
        expr: max by (job) (kvraft_raft_commit_index) - on (job) group_right () kvraft_raft_applied_index > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lags by {{ $value }} entries."
          runbook: docs/operating/monitoring.md#kvraftnodebehind

      # For `no-space`, [free disk space](disk-space.md#freeing-space). For `diverged`,
      # [reseed the node](recovery.md#diverged-state).
      - alert: KvraftAlarm
        expr: max by (job, kind, member) (kvraft_alarm{kind=~"diverged|no-space"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: alarm {{ $labels.kind }} on node {{ $labels.member }}."
          runbook: docs/operating/monitoring.md#kvraftalarm

      # A less urgent [alarm](#alarms) has lasted for 5 minutes. `kvctl alarm list` gives the remedy.
      - alert: KvraftWarning
        expr: max by (job, kind, member) (kvraft_alarm{kind=~"space-low|clock-skew|peer-refused|certificate-expiring|client-certificate-expiring|tls-misconfigured|erasure-overdue|media-store-unusable|history-quota|issuers-overlap|archive-stalled|job-failed|cell-leader-unreachable|overloaded"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: alarm {{ $labels.kind }} on node {{ $labels.member }}."
          runbook: docs/operating/monitoring.md#kvraftalarm

      # At the last hour's rate, the disk reaches its reserve within 4 hours. [Free space](disk-space.md#freeing-space) before
      # writes are rejected.
      - alert: KvraftDiskFullSoon
        expr: predict_linear(kvraft_disk_free_bytes[1h], 4 * 3600) < kvraft_disk_reserve_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is predicted to run out of disk space within 4 hours."
          runbook: docs/operating/monitoring.md#kvraftdiskfullsoon

      # Log write latency is high, and every write waits for it on a majority. The disk is contended or failing, or its write
      # cache is off. Check `iostat -x 1` and `dmesg`.
      - alert: KvraftDiskSlow
        expr: histogram_quantile(0.99, rate(kvraft_log_write_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: p99 log write latency is {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftdiskslow

      # The thread that serves all clients is saturated. Check `/debug/profile`. Spread clients over all nodes, dedicate a
      # core to the node, or [batch requests](../clients/protocol.md#pipelining).
      - alert: KvraftLoopLate
        expr: histogram_quantile(0.99, rate(kvraft_loop_lag_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: p99 event loop lag is {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftlooplate

      # Over 5% of calls fail with server-side errors. `sum by (reason) (rate(kvraft_calls_total[5m]))` shows the
      # [reasons](../reference/errors.md).
      - alert: KvraftCallsFail
        expr: |
          sum by (job) (rate(kvraft_calls_total{reason=~"INTERNAL|NO_LEADER|NOT_APPLIED|OUTCOME_UNKNOWN|OVERLOADED"}[5m]))
          / sum by (job) (rate(kvraft_calls_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of requests fail with server-side errors."
          runbook: docs/operating/monitoring.md#kvraftcallsfail

      # A node has been refusing calls for 5 minutes, even if they are a small share. The cell is
      # [overloaded](overload.md), a client's deadlines are too short, or a [limit](../reference/limits.md#nodes) is reached.
      - alert: KvraftNodeRefuses
        expr: |
          sum by (job, instance) (rate(kvraft_overload_refusals_total[2m])) > 0
          or sum by (job, instance) (rate(kvraft_calls_total{reason="OVERLOADED"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node keeps refusing calls with OVERLOADED."
          runbook: docs/operating/monitoring.md#kvraftnoderefuses

      # Uploads, downloads or deletions have been failing at the [media store](media-store.md#errors) for 10 minutes. Search
      # the node's log for "media store". After a restore, [adopt the store](media-store.md#adopting-the-store).
      - alert: KvraftMediaStoreFails
        expr: increase(kvraft_media_store_errors_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} cannot use the media store."
          runbook: docs/operating/monitoring.md#kvraftmediastorefails

      # For 5 minutes, the oldest unacknowledged event of a [change feed](../guides/change-feed.md) subscription has been over
      # 5 minutes old. Check that its workers run and have the permission `write:change-feed`, and look in their logs for a
      # batch that fails repeatedly. If they are saturated, add more. Delete a subscription that nobody reads:
      # `kvctl change unsubscribe NAME`.
      - alert: KvraftChangeFeedLags
        expr: max by (job, subscription) (kvraft_change_feed_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: subscription {{ $labels.subscription }} is {{ $value | humanizeDuration }} behind."
          runbook: docs/operating/monitoring.md#kvraftchangefeedlags

      # A subscription has dropped events in the last 15 minutes, because they exceeded its `max_age` or `max_bytes`. Its
      # workers receive a [gap](../guides/change-feed.md#gaps) and must read the history again. Fix the workers, or raise the
      # limits with `kvctl change subscribe`.
      - alert: KvraftChangeFeedGap
        expr: max by (job, subscription) (increase(kvraft_change_feed_dropped_events_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: subscription {{ $labels.subscription }} has lost events."
          runbook: docs/operating/monitoring.md#kvraftchangefeedgap

      # For 5 minutes, the oldest entry of the [push feed](../guides/push.md) has waited over 60 s for a worker, so offline
      # devices are notified late. Check that the workers run and have the permission `write:push-feed`. If they are
      # saturated, add more.
      - alert: KvraftPushFeedStalled
        expr: max by (job) (kvraft_push_oldest_ready_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a push notification has waited {{ $value | humanizeDuration }} for a worker."
          runbook: docs/operating/monitoring.md#kvraftpushfeedstalled

      # For 10 minutes, most notifications to a provider have not been accepted. The log of `kvraft push` has the
      # provider's reasons, and `kvraft push test` its whole response. See the [results](../guides/push.md#results).
      - alert: KvraftPushFailing
        expr: |
          sum by (job, provider) (rate(kvraft_push_notifications_total{provider!="", result=~"rejected|misconfigured|failed|deferred"}[20m]))
          > sum by (job, provider) (rate(kvraft_push_notifications_total{result=~"sent|unregistered"}[20m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: most notifications to {{ $labels.provider }} fail."
          runbook: docs/operating/monitoring.md#kvraftpushfailing

      # For 5 minutes, timers have been over 60 s late on every node. Expired push leases return late, and expired history
      # stays on disk. Check that the cluster has a leader and that its event loop is not [saturated](#kvraftlooplate). The
      # minimum in the rule ignores a lagging follower.
      - alert: KvraftTimersOverdue
        expr: min by (job) (kvraft_timers_overdue_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: timers are {{ $value | humanizeDuration }} overdue."
          runbook: docs/operating/monitoring.md#kvrafttimersoverdue

      # A cell's leader has over 70,000 attached devices. It accepts at most 100,000, and fewer if they arrive over few
      # connections. [Add a cell](sharding.md#adding-cells) and move shards to it; see
      # [capacity planning](capacity.md#limits).
      - alert: KvraftDevicesNearLimit
        expr: max by (job) (kvraft_receivers) > 70000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize }} devices are attached; the limit is 100k."
          runbook: docs/operating/monitoring.md#kvraftdevicesnearlimit

      # No [scan for damage](recovery.md#detection) has completed for 3 intervals. Run `kvctl scrub`, which names the cause.
      - alert: KvraftScanOld
        expr: kvraft_state_scan_age_seconds > 3 * (kvraft_state_scan_interval_seconds > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the state was last scanned {{ $value | humanizeDuration }} ago."
          runbook: docs/operating/monitoring.md#kvraftscanold

      # For 2 intervals no [scheduled backup](backups.md) has passed every step: write, verification, trial load if due, and
      # `backup_command`. Search the logs for "a scheduled backup failed". Typical causes are an unmounted or full directory,
      # or a failing command.
      - alert: KvraftBackupOld
        expr: >-
          time() - max by (job) (kvraft_backup_timestamp_seconds)
          > 2 * max by (job) (kvraft_backup_interval_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.job }}: {{ if gt $value 1e9 }}no backup has succeeded yet.{{ else
            }}the last backup was made {{ $value | humanizeDuration }} ago.{{ end }}
          runbook: docs/operating/monitoring.md#kvraftbackupold

      # The newest time that the [log archive](backups.md#log-archive) can restore is over a minute old. The `ARCHIVE_STALLED`
      # alarm in `kvctl status` gives the cause, typically an unmounted or full directory, or expired S3 credentials. The
      # alert also fires while a large cell writes its first base. The alarm is also raised by a node whose weekly rehearsal
      # has failed, until one succeeds, and by one that cannot delete expired files. It also names the expired folder of a
      # related cluster, such as a rehearsal, which holds erased users until you delete it.
      - alert: KvraftArchiveStalled
        expr: max by (job) (kvraft_backup_archive_lag_seconds) > 60
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the log archive lacks the writes of the last {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftarchivestalled

      # A certificate is in the last 20% of its lifetime and expires within 14 days. [Renew it](tls.md#certificate-renewal).
      - alert: KvraftCertificateEnds
        expr: |
          kvraft_certificate_end_timestamp_seconds - time() < 14 * 86400
          unless kvraft_certificate_end_timestamp_seconds - time()
          >= 0.2 * (kvraft_certificate_end_timestamp_seconds - kvraft_certificate_start_timestamp_seconds)
          or kvraft_gateway_certificate_end_timestamp_seconds - time() and kvraft_gateway_certificate_expiring == 1
          or kvraft_push_certificate_end_timestamp_seconds - time() and kvraft_push_certificate_expiring == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the certificate for {{ $labels.link }} expires in {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftcertificateends

      # Auth is disabled although a JWT issuer is registered or a node [requires it](security.md#requiring-auth). Every client
      # that a node admits has full access. [Enable auth](security.md#enable-rbac), then check
      # `kvctl audit list` for who disabled it and what followed.
      - alert: KvraftAuthDisabled
        expr: max by (job) (kvraft_alarm{kind="auth-disabled"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: auth is disabled, but the cluster is configured to use it."
          runbook: docs/operating/monitoring.md#kvraftauthdisabled

      # A principal's token expires soon, or has expired. `kvctl alarm list` names it.
      # [Rotate it](security.md#tokens); the alert ends when you revoke the old token.
      - alert: KvraftTokenExpiring
        expr: max by (job) (kvraft_alarm{kind="token-expiring"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a principal's token expires soon, or has expired."
          runbook: docs/operating/monitoring.md#kvrafttokenexpiring

      # For 10 minutes, a node has failed to refresh an issuer's keys. Tokens signed with new keys are refused. While the
      # provider is unreachable, the keys that it has withdrawn stay valid. `kvctl alarm list` shows the cause; see
      # [key rotation](../guides/jwts.md#key-rotation).
      - alert: KvraftJwksRefreshFails
        expr: sum by (job, issuer) (increase(kvraft_jwks_refresh_failures_total[3m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the keys of {{ $labels.issuer }} cannot be refreshed."
          runbook: docs/operating/monitoring.md#kvraftjwksrefreshfails

      # Nodes have run different versions for a day. [Finish the upgrade](upgrades.md) or roll back.
      - alert: KvraftVersionsMixed
        expr: count by (job) (count by (job, version) (kvraft_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: nodes have run different versions for over a day."
          runbook: docs/operating/monitoring.md#kvraftversionsmixed

      # A move has paused its shards for over 10 s, and their requests time out. The source is waiting for the destination or
      # for cell 0. `kvctl shard status` shows the move and `kvctl cell list` the unreachable cell. Restore that cell's
      # quorum. If it is the destination and the move is not committed, `kvctl shard abort` resumes the shards at the source.
      - alert: KvraftShardFrozen
        expr: min by (job) (kvraft_cell_move_phase_seconds{phase="frozen"}) > 10
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a move has paused its shards for {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftshardfrozen

      # A move has been in one phase for 30 minutes or was restarted 10 times. Its source still serves the shards unless
      # `KvraftShardFrozen` also fires. Check the destination's disk space and elections, and the log of the source's leader.
      - alert: KvraftMoveStalled
        expr: max by (job) (kvraft_cell_move_phase_seconds) > 1800 or max by (job) (kvraft_cell_move_retries) >= 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a shard move makes no progress."
          runbook: docs/operating/monitoring.md#kvraftmovestalled

      # Group messages, receipts and other cross-shard effects from this cell have waited for over a minute. They are not
      # lost, but a full channel rejects sends with `OUTBOX_FULL`. `kvctl cell list` shows unreachable cells; also check the
      # other cells for `no-space` alarms.
      - alert: KvraftOutboxStalled
        expr: min by (job) (kvraft_cell_outbox_oldest_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a cross-shard effect has waited for {{ $value | humanizeDuration }}."
          runbook: docs/operating/monitoring.md#kvraftoutboxstalled

      # The cell has an older shard map than another cell of the same `cluster_name`. It probably also misses changes to
      # roles, tokens and issuers. Check that the leader of cell 0 can reach the cell's peer ports.
      - alert: KvraftShardMapStale
        expr: |
          max by (job, cluster_name) (kvraft_cell_map_version)
          < on (cluster_name) group_left () max by (cluster_name) (kvraft_cell_map_version offset 2m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cell receives no updates from cell 0."
          runbook: docs/operating/monitoring.md#kvraftshardmapstale

      # The gateway relays through a follower. Check its route to the leader's advertised client address.
      - alert: KvraftGatewayLeaderUnreachable
        expr: max by (job, instance) (kvraft_gateway_unreachable_leaders) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the gateway reaches a leader only through a follower."
          runbook: docs/operating/monitoring.md#kvraftgatewayleaderunreachable

      # A gateway has been [refusing requests](gateway.md#overload) for 5 minutes. The nodes never see them, and may raise no alarm.
      # Add workers or gateways if its CPU is busy or it logs `refusing connections`. Otherwise reduce the load or add a cell.
      - alert: KvraftGatewayRefuses
        expr: sum by (job, instance) (rate(kvraft_gateway_admission_refusals_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the gateway keeps refusing requests with OVERLOADED."
          runbook: docs/operating/monitoring.md#kvraftgatewayrefuses

      # A cell has no quorum, or the gateway cannot reach it. The gateway logs its addresses, and stays ready for other cells.
      - alert: KvraftDevicesDetached
        expr: max by (job, instance) (kvraft_gateway_detached_devices > 0 or increase(kvraft_gateway_device_timeouts_total[1m]) > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: no leader serves some of the gateway's devices."
          runbook: docs/operating/monitoring.md#kvraftdevicesdetached

      # End users cannot send or, in a fail-open mode, send unchecked. The gateway logs the cause as `authorization hook failed`.
      # Check the back end, its secret and `kvraft_gateway_hook_seconds`.
      - alert: KvraftHookFailing
        expr: sum by (job, instance) (rate(kvraft_gateway_hook_decisions_total{result="failed"}[5m])) > 0.05 * sum by (job, instance) (rate(kvraft_gateway_hook_decisions_total{result=~"allowed|refused|failed"}[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: over 5% of the requests to the authorization hook fail."
          runbook: docs/operating/monitoring.md#kvrafthookfailing
