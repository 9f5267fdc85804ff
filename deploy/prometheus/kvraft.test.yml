# promtool test rules kvraft.test.yml: checks each alert above and just below its threshold.
rule_files: [kvraft.rules.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - {series: 'kvraft_build_info{job="chat", instance="a", version="1", python="3.13", feature_level="1"}', values: 1x1500}
      - {series: 'kvraft_build_info{job="chat", instance="b", version="1", python="3.11", feature_level="1"}', values: 1x1500}
      - {series: 'kvraft_raft_has_leader{job="chat", instance="a"}', values: 0 0 1x1500}
      - {series: 'kvraft_raft_has_leader{job="chat", instance="b"}', values: 1x1500}
      - {series: 'kvraft_raft_voters{job="chat", instance="a"}', values: 3x1500}
      - {series: 'kvraft_raft_active_voters{job="chat", instance="a"}', values: 3x1500}
      - {series: 'kvraft_raft_member_active{job="chat", instance="a", member="2"}', values: 1x20 0x4 1x1500}
      - {series: 'kvraft_raft_term{job="chat", instance="a"}', values: 1 2 3 4x1500}
      - {series: 'kvraft_raft_commit_index{job="chat", instance="a"}', values: 0+9000x1500}
      - {series: 'kvraft_raft_applied_index{job="chat", instance="b"}', values: 0 0+9000x1500}
      - {series: 'kvraft_disk_free_bytes{job="chat", instance="a"}', values: 9000000000-1000000x1500}
      - {series: 'kvraft_disk_reserve_bytes{job="chat", instance="a"}', values: 268435456x1500}
      - {series: 'kvraft_calls_total{job="chat", method="Put", reason="OK"}', values: 0+960x1500}
      - {series: 'kvraft_calls_total{job="chat", method="Put", reason="NO_LEADER"}', values: 0+40x1500}
      - {series: 'kvraft_calls_total{job="chat", method="Put", reason="INVALID_ARGUMENT"}', values: 0+900x1500}
      - {series: 'kvraft_log_write_seconds_bucket{job="chat", instance="a", le="0.064"}', values: 0+1000x1500}
      - {series: 'kvraft_log_write_seconds_bucket{job="chat", instance="a", le="+Inf"}', values: 0+1000x1500}
      - {series: 'kvraft_certificate_end_timestamp_seconds{job="chat", instance="a", link="peers"}', values: 2000000x1500}
      - {series: 'kvraft_backup_timestamp_seconds{job="chat", instance="a"}', values: 0+60x1500}
      - {series: 'kvraft_backup_interval_seconds{job="chat", instance="a"}', values: 3600x1500}
    alert_rule_test:
      - {eval_time: 300m, alertname: KvraftBackupOld}
      - {eval_time: 30m, alertname: KvraftMediaStoreFails}
      - {eval_time: 10m, alertname: KvraftNoLeader}
      - {eval_time: 10m, alertname: KvraftMajorityAtRisk}
      - {eval_time: 25m, alertname: KvraftMemberDown}
      - {eval_time: 10m, alertname: KvraftElections}
      - {eval_time: 30m, alertname: KvraftNodeBehind}
      - {eval_time: 10m, alertname: KvraftAlarm}
      - {eval_time: 10m, alertname: KvraftWarning}
      - {eval_time: 90m, alertname: KvraftDiskFullSoon}
      - {eval_time: 30m, alertname: KvraftDiskSlow}
      - {eval_time: 30m, alertname: KvraftLoopLate}
      - {eval_time: 30m, alertname: KvraftCallsFail}
      - {eval_time: 30m, alertname: KvraftCertificateEnds}
      - {eval_time: 1500m, alertname: KvraftVersionsMixed}
      - {eval_time: 30m, alertname: KvraftNotScraped}

  - name: a disk stalls
    interval: 1m
    input_series:
      - {series: 'kvraft_alarm{job="chat", instance="a", kind="disk-stalled", member="2"}', values: 1x5}
    alert_rule_test:
      - {eval_time: 0m, alertname: KvraftNodeUnhealthy}
      - eval_time: 1m
        alertname: KvraftNodeUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, kind: disk-stalled, member: "2"}
            exp_annotations:
              summary: "chat: node 2 is unhealthy: disk-stalled."
              runbook: docs/operating/monitoring.md#kvraftnodeunhealthy

  - name: no node is scraped
    interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 6m
        alertname: KvraftNotScraped
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: no kvraft node is being scraped., runbook: docs/operating/monitoring.md#kvraftnotscraped}

  - name: one of two clusters is dead, for days
    interval: 1m
    input_series:
      - {series: 'kvraft_build_info{job="chat", instance="a"}', values: 1x5000}
      - {series: 'kvraft_build_info{job="mail", instance="b"}', values: 1x10 stale}
      - {series: 'kvraft_raft_has_leader{job="chat", instance="a"}', values: 1x5000}
      - {series: 'kvraft_raft_has_leader{job="mail", instance="b"}', values: 1x10 stale}
    alert_rule_test:
      - {eval_time: 15m, alertname: KvraftNotScraped}
      - eval_time: 17m
        alertname: KvraftNotScraped
        exp_alerts: &mail
          - exp_labels: {severity: critical, job: mail}
            exp_annotations:
              summary: "mail: no kvraft node is being scraped."
              runbook: docs/operating/monitoring.md#kvraftnotscraped
      - {eval_time: 4000m, alertname: KvraftNotScraped, exp_alerts: *mail}

  - name: quorum loss
    interval: 1m
    input_series:
      - {series: 'kvraft_raft_has_leader{job="chat", instance="a"}', values: 1 1 0x20}
    alert_rule_test:
      - {eval_time: 2m, alertname: KvraftNoLeader}
      - eval_time: 4m
        alertname: KvraftNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: chat}
            exp_annotations:
              summary: "chat: the cluster has no leader and rejects writes."
              runbook: docs/operating/monitoring.md#kvraftnoleader

  - name: one of three is down, with stale series from the previous leader
    interval: 1m
    input_series:
      - {series: 'kvraft_raft_voters{job="chat", instance="a"}', values: 3x20}
      - {series: 'kvraft_raft_active_voters{job="chat", instance="a"}', values: 2x20}
      - {series: 'kvraft_raft_member_active{job="chat", instance="a", member="2"}', values: 0x20}
      - {series: 'kvraft_raft_member_active{job="chat", instance="a", member="3"}', values: 1x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: KvraftMajorityAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: chat, instance: a}
            exp_annotations:
              summary: "chat: one more node failure will cause quorum loss."
              runbook: docs/operating/monitoring.md#kvraftmajorityatrisk
      - eval_time: 6m
        alertname: KvraftMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a, member: "2"}
            exp_annotations:
              summary: "chat: the leader cannot reach node 2."
              runbook: docs/operating/monitoring.md#kvraftmemberdown

  - name: one of five is down
    interval: 1m
    input_series:
      - {series: 'kvraft_raft_voters{job="chat", instance="a"}', values: 5x20}
      - {series: 'kvraft_raft_active_voters{job="chat", instance="a"}', values: 4x20}
    alert_rule_test:
      - {eval_time: 10m, alertname: KvraftMajorityAtRisk}

  - name: the rest
    interval: 1m
    input_series:
      - {series: 'kvraft_build_info{job="chat", instance="a", version="1"}', values: 1x1500}
      - {series: 'kvraft_build_info{job="chat", instance="b", version="2"}', values: 1x1500}
      - {series: 'kvraft_raft_term{job="chat", instance="a"}', values: 1+1x30}
      - {series: 'kvraft_raft_commit_index{job="chat", instance="a"}', values: 50000x30}
      - {series: 'kvraft_raft_applied_index{job="chat", instance="a"}', values: 50000x30}
      - {series: 'kvraft_raft_applied_index{job="chat", instance="b"}', values: 30000x30}
      - {series: 'kvraft_alarm{job="chat", instance="a", kind="no-space", member="2"}', values: 1x30}
      - {series: 'kvraft_alarm{job="chat", instance="b", kind="no-space", member="2"}', values: 1x30}
      - {series: 'kvraft_alarm{job="chat", instance="a", kind="clock-skew", member="3"}', values: 1x30}
      - {series: 'kvraft_disk_free_bytes{job="chat", instance="a"}', values: 1268435456-5000000x90}
      - {series: 'kvraft_disk_reserve_bytes{job="chat", instance="a"}', values: 268435456x90}
      - {series: 'kvraft_calls_total{job="chat", method="Put", reason="OK"}', values: 0+940x30}
      - {series: 'kvraft_calls_total{job="chat", method="Put", reason="NO_LEADER"}', values: 0+60x30}
      - {series: 'kvraft_log_write_seconds_bucket{job="chat", instance="a", le="0.128"}', values: 0+900x30}
      - {series: 'kvraft_log_write_seconds_bucket{job="chat", instance="a", le="0.256"}', values: 0+1000x30}
      - {series: 'kvraft_log_write_seconds_bucket{job="chat", instance="a", le="+Inf"}', values: 0+1000x30}
      - {series: 'kvraft_loop_lag_seconds_bucket{job="chat", instance="a", le="0.256"}', values: 0+500x30}
      - {series: 'kvraft_loop_lag_seconds_bucket{job="chat", instance="a", le="1.0"}', values: 0+600x30}
      - {series: 'kvraft_loop_lag_seconds_bucket{job="chat", instance="a", le="+Inf"}', values: 0+600x30}
      - {series: 'kvraft_certificate_end_timestamp_seconds{job="chat", instance="a", link="peers"}', values: 864600x30}
    alert_rule_test:
      - eval_time: 12m
        alertname: KvraftElections
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations: {summary: "chat: 10 elections in ten minutes.", runbook: docs/operating/monitoring.md#kvraftelections}
      - eval_time: 12m
        alertname: KvraftNodeBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: b}
            exp_annotations: {summary: b lags by 20000 entries., runbook: docs/operating/monitoring.md#kvraftnodebehind}
      - eval_time: 1m
        alertname: KvraftAlarm
        exp_alerts:
          - exp_labels: {severity: critical, job: chat, kind: no-space, member: "2"}
            exp_annotations: {summary: "chat: alarm no-space on node 2.", runbook: docs/operating/monitoring.md#kvraftalarm}
      - eval_time: 6m
        alertname: KvraftWarning
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, kind: clock-skew, member: "3"}
            exp_annotations: {summary: "chat: alarm clock-skew on node 3.", runbook: docs/operating/monitoring.md#kvraftalarm}
      - eval_time: 30m
        alertname: KvraftDiskFullSoon
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a}
            exp_annotations:
              summary: a is predicted to run out of disk space within 4 hours.
              runbook: docs/operating/monitoring.md#kvraftdiskfullsoon
      - eval_time: 20m
        alertname: KvraftDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a}
            exp_annotations:
              summary: "a: p99 log write latency is 243.2ms."
              runbook: docs/operating/monitoring.md#kvraftdiskslow
      - eval_time: 20m
        alertname: KvraftLoopLate
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a}
            exp_annotations:
              summary: "a: p99 event loop lag is 955.4ms."
              runbook: docs/operating/monitoring.md#kvraftlooplate
      - eval_time: 20m
        alertname: KvraftCallsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: chat}
            exp_annotations:
              summary: "chat: 6% of requests fail with server-side errors."
              runbook: docs/operating/monitoring.md#kvraftcallsfail
      - eval_time: 10m
        alertname: KvraftCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a, link: peers}
            exp_annotations:
              summary: "a: the certificate for peers expires in 10d 0h 0m 0s."
              runbook: docs/operating/monitoring.md#kvraftcertificateends
      - eval_time: 1442m
        alertname: KvraftVersionsMixed
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: nodes have run different versions for over a day."
              runbook: docs/operating/monitoring.md#kvraftversionsmixed

  - name: the media store fails on one node, and failed once on another
    interval: 1m
    input_series:
      - {series: 'kvraft_media_store_errors_total{job="chat", instance="a"}', values: 0+12x30}
      - {series: 'kvraft_media_store_errors_total{job="chat", instance="b"}', values: 0x10 1x20}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvraftMediaStoreFails
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a}
            exp_annotations:
              summary: "chat: a cannot use the media store."
              runbook: docs/operating/monitoring.md#kvraftmediastorefails

  - name: the workers of one subscription have stopped, until it drops events
    interval: 1m
    input_series:
      - {series: 'kvraft_change_feed_lag_seconds{job="chat", instance="a", subscription="search"}', values: 0+60x15}
      - {series: 'kvraft_change_feed_lag_seconds{job="chat", instance="a", subscription="archive"}', values: 1x15}
      - {series: 'kvraft_change_feed_dropped_events_total{job="chat", instance="a", subscription="search"}', values: 0x12 5 9 12}
      - {series: 'kvraft_change_feed_dropped_events_total{job="chat", instance="a", subscription="archive"}', values: 7x15}
    alert_rule_test:
      - {eval_time: 10m, alertname: KvraftChangeFeedLags}
      - eval_time: 12m
        alertname: KvraftChangeFeedLags
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, subscription: search}
            exp_annotations:
              summary: "chat: subscription search is 12m 0s behind."
              runbook: docs/operating/monitoring.md#kvraftchangefeedlags
      - {eval_time: 12m, alertname: KvraftChangeFeedGap}
      - eval_time: 14m
        alertname: KvraftChangeFeedGap
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, subscription: search}
            exp_annotations:
              summary: "chat: subscription search has lost events."
              runbook: docs/operating/monitoring.md#kvraftchangefeedgap

  - name: the push workers of one cluster have stopped, and those of another were restarted
    interval: 1m
    input_series:
      - {series: 'kvraft_push_oldest_ready_seconds{job="chat", instance="a"}', values: 0+60x10}
      - {series: 'kvraft_push_oldest_ready_seconds{job="mail", instance="b"}', values: 0+60x4 0x5}
    alert_rule_test:
      - {eval_time: 6m, alertname: KvraftPushFeedStalled}
      - eval_time: 8m
        alertname: KvraftPushFeedStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: a push notification has waited 8m 0s for a worker."
              runbook: docs/operating/monitoring.md#kvraftpushfeedstalled

  - name: timers are overdue on all nodes of one cluster, and on a lagging follower of another
    interval: 1m
    input_series:
      - {series: 'kvraft_timers_overdue_seconds{job="chat", instance="a"}', values: 0+60x10}
      - {series: 'kvraft_timers_overdue_seconds{job="chat", instance="b"}', values: 1+60x10}
      - {series: 'kvraft_timers_overdue_seconds{job="mail", instance="c"}', values: 0x10}
      - {series: 'kvraft_timers_overdue_seconds{job="mail", instance="d"}', values: 0+60x10}
    alert_rule_test:
      - {eval_time: 6m, alertname: KvraftTimersOverdue}
      - eval_time: 8m
        alertname: KvraftTimersOverdue
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: timers are 8m 0s overdue."
              runbook: docs/operating/monitoring.md#kvrafttimersoverdue

  - name: one cell has more than 70 % of the devices that it can attach
    interval: 1m
    input_series:
      - {series: 'kvraft_receivers{job="chat", instance="a"}', values: 71000x10}
      - {series: 'kvraft_receivers{job="mail", instance="c"}', values: 70000x10}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvraftDevicesNearLimit
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: 71k devices are attached; the limit is 100k."
              runbook: docs/operating/monitoring.md#kvraftdevicesnearlimit

  - name: one node completes no scan, and another has scans disabled
    interval: 1m
    input_series:
      - {series: 'kvraft_state_scan_age_seconds{job="chat", instance="a"}', values: 0+60x300}
      - {series: 'kvraft_state_scan_interval_seconds{job="chat", instance="a"}', values: 3600x300}
      - {series: 'kvraft_state_scan_age_seconds{job="chat", instance="b"}', values: 0+60x300}
      - {series: 'kvraft_state_scan_interval_seconds{job="chat", instance="b"}', values: 0x300}
    alert_rule_test:
      - {eval_time: 180m, alertname: KvraftScanOld}
      - eval_time: 200m
        alertname: KvraftScanOld
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a}
            exp_annotations:
              summary: "a: the state was last scanned 3h 20m 0s ago."
              runbook: docs/operating/monitoring.md#kvraftscanold

  - name: backups are not made any more
    interval: 1m
    input_series:
      - {series: 'kvraft_backup_timestamp_seconds{job="chat", instance="a"}', values: 600x200}
      - {series: 'kvraft_backup_interval_seconds{job="chat", instance="a"}', values: 3600x200}
    alert_rule_test:
      - {eval_time: 130m, alertname: KvraftBackupOld}
      - eval_time: 150m
        alertname: KvraftBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: the last backup was made 2h 20m 0s ago."
              runbook: docs/operating/monitoring.md#kvraftbackupold

  - name: no backup has succeeded yet, since the directory was never mounted (0 is long ago, but not for promtool)
    interval: 1m
    input_series:
      - {series: 'kvraft_backup_timestamp_seconds{job="chat", instance="a"}', values: -1700000000x200}
      - {series: 'kvraft_backup_interval_seconds{job="chat", instance="a"}', values: 3600x200}
    alert_rule_test:
      - eval_time: 150m
        alertname: KvraftBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: no backup has succeeded yet."
              runbook: docs/operating/monitoring.md#kvraftbackupold

  - name: the store of the log archive fails after 2 minutes
    interval: 1m
    input_series:
      - {series: 'kvraft_backup_archive_lag_seconds{job="chat", instance="a"}', values: 3 9 0 60 120}
    alert_rule_test:
      - {eval_time: 2m, alertname: KvraftArchiveStalled}
      - eval_time: 4m
        alertname: KvraftArchiveStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: the log archive lacks the writes of the last 2m 0s."
              runbook: docs/operating/monitoring.md#kvraftarchivestalled

  - name: a 1-hour certificate
    interval: 5m
    input_series:
      - {series: 'kvraft_certificate_start_timestamp_seconds{job="chat", instance="a", link="peers"}', values: 0x12}
      - {series: 'kvraft_certificate_end_timestamp_seconds{job="chat", instance="a", link="peers"}', values: 3600x12}
    alert_rule_test:
      - {eval_time: 45m, alertname: KvraftCertificateEnds}
      - eval_time: 50m
        alertname: KvraftCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, instance: a, link: peers}
            exp_annotations:
              summary: "a: the certificate for peers expires in 10m 0s."
              runbook: docs/operating/monitoring.md#kvraftcertificateends

  - name: auth is disabled for a minute during setup, and later for good
    interval: 1m
    input_series:
      - {series: 'kvraft_alarm{job="chat", instance="a", kind="auth-disabled", member="0"}', values: 1 1 stale _x7 1x10}
    alert_rule_test:
      - {eval_time: 1m, alertname: KvraftAuthDisabled}
      - {eval_time: 5m, alertname: KvraftAuthDisabled}
      - eval_time: 13m
        alertname: KvraftAuthDisabled
        exp_alerts:
          - exp_labels: {severity: critical, job: chat}
            exp_annotations:
              summary: "chat: auth is disabled, but the cluster is configured to use it."
              runbook: docs/operating/monitoring.md#kvraftauthdisabled

  - name: a 1-hour token
    interval: 1m
    input_series:
      - {series: 'kvraft_alarm{job="chat", instance="a", kind="token-expiring", member="0"}', values: _x48 1x11}
    alert_rule_test:
      - {eval_time: 45m, alertname: KvraftTokenExpiring}
      - eval_time: 50m
        alertname: KvraftTokenExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: chat}
            exp_annotations:
              summary: "chat: a principal's token expires soon, or has expired."
              runbook: docs/operating/monitoring.md#kvrafttokenexpiring

  - name: one provider fails briefly, another for good
    interval: 1m
    input_series:
      - {series: 'kvraft_jwks_refresh_failures_total{job="chat", instance="a", issuer="brief"}', values: 0 6 12x20}
      - {series: 'kvraft_jwks_refresh_failures_total{job="chat", instance="a", issuer="down"}', values: 0+6x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: KvraftJwksRefreshFails}
      - eval_time: 12m
        alertname: KvraftJwksRefreshFails
        exp_alerts:
          - exp_labels: {severity: warning, job: chat, issuer: down}
            exp_annotations:
              summary: "chat: the keys of down cannot be refreshed."
              runbook: docs/operating/monitoring.md#kvraftjwksrefreshfails

  - name: a move that freezes and cannot commit
    interval: 1m
    input_series:
      - {series: 'kvraft_cell_move_phase_seconds{job="chat-cell1", instance="a", phase="frozen"}', values: 0 0+60x50}
    alert_rule_test:
      - {eval_time: 1m, alertname: KvraftShardFrozen}
      - eval_time: 2m
        alertname: KvraftShardFrozen
        exp_alerts:
          - exp_labels: {severity: critical, job: chat-cell1}
            exp_annotations:
              summary: "chat-cell1: a move has paused its shards for 1m 0s."
              runbook: docs/operating/monitoring.md#kvraftshardfrozen
      - {eval_time: 30m, alertname: KvraftMoveStalled}
      - eval_time: 40m
        alertname: KvraftMoveStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: chat-cell1}
            exp_annotations:
              summary: "chat-cell1: a shard move makes no progress."
              runbook: docs/operating/monitoring.md#kvraftmovestalled

  - name: a move that is restarted again and again
    interval: 1m
    input_series:
      - {series: 'kvraft_cell_move_retries{job="chat-cell1", instance="a"}', values: 0+2x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: KvraftMoveStalled}
      - eval_time: 11m
        alertname: KvraftMoveStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: chat-cell1}
            exp_annotations:
              summary: "chat-cell1: a shard move makes no progress."
              runbook: docs/operating/monitoring.md#kvraftmovestalled

  - name: a pause for a backup, then an unreachable cell
    interval: 1m
    input_series:
      - {series: 'kvraft_cell_outbox_oldest_seconds{job="chat-cell1", instance="a"}', values: 0 61 0 0+60x10}
    alert_rule_test:
      - {eval_time: 2m, alertname: KvraftOutboxStalled}
      - eval_time: 8m
        alertname: KvraftOutboxStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: chat-cell1}
            exp_annotations:
              summary: "chat-cell1: a cross-shard effect has waited for 5m 0s."
              runbook: docs/operating/monitoring.md#kvraftoutboxstalled

  - name: one cell follows a changing map with a lag, and another stops
    interval: 1m
    input_series:
      - {series: 'kvraft_cell_map_version{job="chat", instance="a", cluster_name="chat"}', values: 10+10x30}
      - {series: 'kvraft_cell_map_version{job="chat-cell1", instance="b", cluster_name="chat"}', values: 9+10x30}
      - {series: 'kvraft_cell_map_version{job="chat-cell2", instance="c", cluster_name="chat"}', values: 10x30}
      - {series: 'kvraft_cell_map_version{job="other", instance="d", cluster_name="other"}', values: 3x30}
    alert_rule_test:
      - {eval_time: 5m, alertname: KvraftShardMapStale}
      - eval_time: 20m
        alertname: KvraftShardMapStale
        exp_alerts:
          - exp_labels: {severity: warning, job: chat-cell2, cluster_name: chat}
            exp_annotations:
              summary: "chat-cell2: the cell receives no updates from cell 0."
              runbook: docs/operating/monitoring.md#kvraftshardmapstale

  - name: one push provider refuses the key, and another rejects a few tokens
    interval: 1m
    input_series:
      - {series: 'kvraft_push_notifications_total{job="push", provider="apns", result="misconfigured"}', values: 0+10x30}
      - {series: 'kvraft_push_notifications_total{job="push", provider="apns", result="sent"}', values: 0x30}
      - {series: 'kvraft_push_notifications_total{job="push", provider="fcm", result="rejected"}', values: 0+10x30}
      - {series: 'kvraft_push_notifications_total{job="push", provider="fcm", result="sent"}', values: 0+100x30}
      - {series: 'kvraft_push_notifications_total{job="push", result="misconfigured"}', values: 0+10x30}
    alert_rule_test:
      - {eval_time: 5m, alertname: KvraftPushFailing}
      - eval_time: 15m
        alertname: KvraftPushFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: push, provider: apns}
            exp_annotations:
              summary: "push: most notifications to apns fail."
              runbook: docs/operating/monitoring.md#kvraftpushfailing

  - name: a gateway cannot reach its leaders, and another sees a short election
    interval: 15s
    input_series:
      - {series: 'kvraft_gateway_unreachable_leaders{job="j", instance="g", worker="1"}', values: 0 1x10}
      - {series: 'kvraft_gateway_detached_devices{job="j", instance="g"}', values: 0 1 1 0x6}
      - {series: 'kvraft_gateway_device_timeouts_total{job="j", instance="g"}', values: 0 0 0 1 2 2 3 3 4}
      - {series: 'kvraft_gateway_detached_devices{job="j", instance="h"}', values: 0 0 0 0 9 0 0 0 0}
    alert_rule_test:
      - eval_time: 2m
        alertname: KvraftGatewayLeaderUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: g}
            exp_annotations:
              summary: "g: the gateway reaches a leader only through a follower."
              runbook: docs/operating/monitoring.md#kvraftgatewayleaderunreachable
      - eval_time: 2m
        alertname: KvraftDevicesDetached
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: g}
            exp_annotations:
              summary: "g: no leader serves some of the gateway's devices."
              runbook: docs/operating/monitoring.md#kvraftdevicesdetached

  - name: refusals that last raise an alert, and a burst does not
    interval: 1m
    input_series:
      - {series: 'kvraft_gateway_admission_refusals_total{job="j", instance="g", worker="1"}', values: 0+10x10}
      - {series: 'kvraft_gateway_admission_refusals_total{job="j", instance="h"}', values: 0 0 0 0 9000x6}
      - {series: 'kvraft_overload_refusals_total{job="j", instance="a", cause="deadline"}', values: 0+10x10}
      - {series: 'kvraft_overload_refusals_total{job="j", instance="b", cause="deadline"}', values: 0x10}
      - {series: 'kvraft_calls_total{job="j", instance="b", reason="OVERLOADED"}', values: 0+10x10}
      - {series: 'kvraft_overload_refusals_total{job="j", instance="c", cause="memory"}', values: 0 0 0 0 9000x6}
    alert_rule_test:
      - eval_time: 8m
        alertname: KvraftGatewayRefuses
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: g}
            exp_annotations:
              summary: "g: the gateway keeps refusing requests with OVERLOADED."
              runbook: docs/operating/monitoring.md#kvraftgatewayrefuses
      - eval_time: 8m
        alertname: KvraftNodeRefuses
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: "a: the node keeps refusing calls with OVERLOADED."
              runbook: docs/operating/monitoring.md#kvraftnoderefuses
          - exp_labels: {severity: warning, job: j, instance: b}
            exp_annotations:
              summary: "b: the node keeps refusing calls with OVERLOADED."
              runbook: docs/operating/monitoring.md#kvraftnoderefuses

  - name: one gateway's hook fails behind cached approvals, and another's mostly refuses
    interval: 1m
    input_series:
      - {series: 'kvraft_gateway_hook_decisions_total{job="j", instance="g", result="failed"}', values: 0+10x10}
      - {series: 'kvraft_gateway_hook_decisions_total{job="j", instance="g", result="cached"}', values: 0+9000x10}
      - {series: 'kvraft_gateway_hook_decisions_total{job="j", instance="h", result="failed"}', values: 0+1x10}
      - {series: 'kvraft_gateway_hook_decisions_total{job="j", instance="h", result="refused"}', values: 0+100x10}
    alert_rule_test:
      - eval_time: 8m
        alertname: KvraftHookFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: g}
            exp_annotations:
              summary: "g: over 5% of the requests to the authorization hook fail."
              runbook: docs/operating/monitoring.md#kvrafthookfailing

  - name: the certificate of a gateway has expired
    interval: 1m
    input_series:
      - {series: 'kvraft_gateway_certificate_end_timestamp_seconds{instance="g", link="clients"}', values: 0x10}
      - {series: 'kvraft_gateway_certificate_expiring{instance="g", link="clients"}', values: 1x10}
      - {series: 'kvraft_push_certificate_end_timestamp_seconds{instance="p", link="nodes"}', values: 9000x10}
      - {series: 'kvraft_push_certificate_expiring{instance="p", link="nodes"}', values: 0x10}
    alert_rule_test:
      - eval_time: 10m
        alertname: KvraftCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, instance: g, link: clients}
            exp_annotations:
              summary: "g: the certificate for clients expires in -10m 0s."
              runbook: docs/operating/monitoring.md#kvraftcertificateends
