# Prometheus alerts for Strandline servers and the nodes of a cluster. The scrape job must have the name `strandline`,
# and an interval of at most a minute. A rule stays silent if the server lacks its metrics.
groups:
  - name: strandline
    rules:
      - alert: StrandlineDown
        expr: up{job="strandline"} == 0
        for: 1m
        annotations:
          summary: The server is down, its certificate has expired, or it refuses the token of Prometheus.
      - alert: StrandlineGone
        # Without a target, there is no `up` that could be 0. Silence this alert if you remove a server on purpose.
        expr: max_over_time(up{job="strandline"}[1d]) unless on (instance) up{job="strandline"}
        for: 2m
        annotations:
          summary: The server has disappeared from the targets of Prometheus, so none of its alerts can fire.
      - alert: StrandlineNoTargets
        expr: absent(up{job="strandline"})
        for: 5m
        annotations:
          summary: Prometheus has no target in the job strandline, so no other alert can fire. Check its configuration.
      - alert: StrandlineRestarts
        # A server exits after a disk error, and its supervisor can restart it between two scrapes.
        expr: changes(strandline_start_timestamp_seconds[30m]) >= 3
        annotations:
          summary: The server keeps restarting. Its log names the cause, such as a disk error.
      - alert: StrandlineFails
        expr: rate(strandline_requests_refused_total{status=~"429|5.."}[2m]) > 0
        for: 3m
        annotations:
          summary: Requests fail with {{ $labels.status }}. 507 usually means a full disk. See the log and /readyz.
      - alert: StrandlineFailsRepeatedly
        # For a server with few requests. It counts the periods of 5 minutes with a failure in the last hour.
        expr: |
          count_over_time((
            strandline_requests_refused_total{status=~"429|5..",status!="507"}
            > strandline_requests_refused_total offset 5m
          )[1h:5m]) >= 3
        annotations:
          summary: Requests have failed with {{ $labels.status }} again and again. See the log and /readyz.
      - alert: StrandlineEventsMissing
        expr: increase(strandline_requests_refused_total{status="410"}[15m]) > 0
        annotations:
          summary: Queries or decisions fail, because a size limit has dropped their events, or a saved position is stale.
      - alert: StrandlineSubscriptionExpired
        expr: strandline_subscriptions{state="EXPIRED"} > 0
        annotations:
          summary: The bus has dropped events that a durable subscriber had not received. Run strandline subscriptions.
      - alert: StrandlineSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (
            rate(strandline_store_request_seconds_bucket{outcome!="followed"}[5m])
          )) > 1
        for: 8m
        annotations:
          summary: Requests take over a second. Compare strandline_store_turn_wait_seconds and strandline_sync_seconds.

  - name: strandline-disk
    rules:
      - alert: StrandlineCorrupt
        expr: strandline_journal_corrupt_sequence > 0
        annotations:
          summary: The server has found corrupt or lost events. Keep your backups, and run strandline doctor on its directory.
      - alert: StrandlineDiskLow
        expr: strandline_disk_free_bytes / strandline_disk_size_bytes < 0.1
        for: 5m
        annotations:
          summary: Only {{ $value | humanizePercentage }} of the disk is free. Enlarge it, or remove other files.
      - alert: StrandlineDiskFull
        # The free space does not show a quota, or a lack of inodes.
        expr: |
          strandline_disk_free_bytes < 1024 * 1024
          or sum without (status) (increase(strandline_requests_refused_total{status="507"}[15m])) > 0
        annotations:
          summary: The disk is full, or a request got 507 in the last 15 minutes, as for a quota or too many subscriptions. See the log.
      - alert: StrandlineSyncsSlow
        # The wait is longer than the range, so one slow sync on a quiet server is not enough.
        expr: rate(strandline_sync_seconds_sum[5m]) / rate(strandline_sync_seconds_count[5m]) > 0.25
        for: 8m
        annotations:
          summary: A sync takes {{ $value | humanizeDuration }} on average, and each append waits for one. Check the disk.
      - alert: StrandlineSyncHangs
        expr: strandline_sync_running_seconds > 10
        for: 1m
        annotations:
          summary: The disk has not finished a sync for {{ $value | humanizeDuration }}. Check the disk.

  - name: strandline-followers
    rules:
      - alert: StrandlineFollowerStalled
        # The second part spares a follower that is catching up with old events.
        expr: strandline_follower_lag_seconds > 300 unless delta(strandline_follower_lag_seconds[10m]) < 0
        for: 5m
        annotations:
          summary: The follower {{ $labels.follower }} is not running, or is too slow. Run strandline followers.
      - alert: StrandlineFollowerFails
        expr: strandline_follower_handler_failing == 1 and strandline_follower_lag_events > 0
        for: 5m
        annotations:
          summary: The handler of the follower {{ $labels.follower }} fails on an event. See the log of its program.
      - alert: StrandlineFollowerNeedsOperator
        expr: strandline_follower_needs_operator == 1
        for: 2m
        annotations:
          summary: The follower {{ $labels.follower }} cannot continue. Run strandline followers.
      - alert: StrandlineFollowersUnknown
        expr: strandline_followers_read_age_seconds > 300
        for: 2m
        annotations:
          summary: The server cannot read its followers, so their alerts are outdated. See the log.

  - name: strandline-secrets
    rules:
      - alert: StrandlineReloadFailed
        expr: strandline_reload_failed == 1
        for: 5m
        annotations:
          summary: The server has refused its new {{ $labels.file }} file, and still uses the old one. See the log.
      - alert: StrandlineCertificateExpires
        # Lower the 14 days if you renew your certificates later than that.
        expr: strandline_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        annotations:
          summary: The certificate expires within 14 days, or has expired. Renew it.

  - name: strandline-cluster
    rules:
      - alert: StrandlineClusterDegraded
        expr: |
          strandline_cluster_condition{condition="ready"} == 0
          or strandline_cluster_nodes_missing > 0
          or strandline_cluster_log_warning == 1
        for: 2m
        annotations:
          summary: A node or a NATS server needs attention. Run strandline cluster status.
      - alert: StrandlineLogShort
        # A new log needs an hour to cover an hour.
        expr: strandline_cluster_log_covered_seconds < 3600
        for: 70m
        annotations:
          summary: A node that is down for an hour cannot catch up from the log. Raise the size of the stream.
