# Cases for `promtool test rules packaging/alerts_test.yml`. Each instance is one server, and each case lists all alerts
# that ever fire. A quiet server has a request every third minute. `5x2` stands for three samples of 5.
rule_files: [alerts.yml]
tests:
  - name: a server is down, or keeps restarting
    interval: 1m
    input_series:
      - {series: 'up{instance="down",job="strandline"}', values: 1x4 0x24}
      - &target {series: 'up{instance="healthy",job="strandline"}', values: 1x120}
      - {series: 'up{instance="restarted",job="strandline"}', values: 1x4 0 1x23}
      - {series: 'strandline_start_timestamp_seconds{instance="quiet"}', values: 0x2 180x2 360x2 540x2 720x2 900x2 1080x2 1260x2 1440x2 1620x2}
      - {series: 'strandline_start_timestamp_seconds{instance="busy"}', values: 0+60x29}
      - {series: 'strandline_start_timestamp_seconds{instance="healthy"}', values: 0x29}
      - {series: 'strandline_start_timestamp_seconds{instance="restarted"}', values: 0x4 300x4 600x19}
    promql_expr_test:
      - expr: &fired group by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineDown",instance="down"}', value: 1}
          - {labels: '{alertname="StrandlineRestarts",instance="quiet"}', value: 1}
          - {labels: '{alertname="StrandlineRestarts",instance="busy"}', value: 1}

  - name: a server disappears from the targets
    interval: 1m
    input_series:
      - *target
      - {series: 'up{instance="gone",job="strandline"}', values: 1x4 stale}
      - {series: 'up{instance="gone-while-down",job="strandline"}', values: 1x4 0 stale}
      - {series: 'up{instance="back",job="strandline"}', values: 1x4 stale 1x23}
      - {series: 'up{instance="relabelled",job="strandline",zone="a"}', values: 1x4 stale}
      - {series: 'up{instance="relabelled",job="strandline",zone="b"}', values: _x5 1x24}
      - {series: 'up{instance="unrelated",job="other"}', values: 1x4 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineGone",instance="gone"}', value: 1}
          - {labels: '{alertname="StrandlineGone",instance="gone-while-down"}', value: 1}

  - name: the job has no targets, and never had any
    interval: 1m
    input_series:
      - {series: 'up{instance="misnamed",job="events"}', values: 1x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineNoTargets"}', value: 1}

  - name: a server finds corruption
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_journal_corrupt_sequence{instance="healthy"}', values: 0x29}
      - {series: 'strandline_journal_corrupt_sequence{instance="found"}', values: 0x9 500x19}
      - {series: 'strandline_journal_corrupt_sequence{instance="since-its-start"}', values: 1x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineCorrupt",instance="found"}', value: 1}
          - {labels: '{alertname="StrandlineCorrupt",instance="since-its-start"}', value: 1}

  - name: requests fail
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_requests_refused_total{instance="busy",status="503"}', values: 0+900x29}
      - {series: 'strandline_requests_refused_total{instance="quiet",status="500"}', values: &quiet 0x2 1x2 2x2 3x2 4x2 5x2 6x2 7x2 8x2 9x2}
      - {series: 'strandline_requests_refused_total{instance="healthy",status="503"}', values: 0x29}
      - {series: 'strandline_requests_refused_total{instance="wrong-client",status="403"}', values: 0+900x29}
      - {series: 'strandline_requests_refused_total{instance="failover",status="503"}', values: 0x4 900x24}
      - {series: 'strandline_requests_refused_total{instance="twice",status="503"}', values: 0x4 1x8 2x15}
      - {series: 'strandline_requests_refused_total{instance="rarely-used",status="500"}', values: 0 1x10 2x10 3x6}
      - {series: 'strandline_requests_refused_total{instance="healthy",status="410"}', values: 0x29}
      - {series: 'strandline_requests_refused_total{instance="trimmed-quiet",status="410"}', values: 0x9 1x19}
      - {series: 'strandline_requests_refused_total{instance="trimmed-busy",status="410"}', values: 0+900x29}
      - {series: 'strandline_subscriptions{instance="healthy",state="SUSPENDED"}', values: 1x29}
      - {series: 'strandline_subscriptions{instance="healthy",state="EXPIRED"}', values: 0x29}
      - {series: 'strandline_subscriptions{instance="left-behind",state="EXPIRED"}', values: 0x9 1x19}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineFails",instance="busy"}', value: 1}
          - {labels: '{alertname="StrandlineFailsRepeatedly",instance="busy"}', value: 1}
          - {labels: '{alertname="StrandlineFailsRepeatedly",instance="quiet"}', value: 1}
          - {labels: '{alertname="StrandlineFailsRepeatedly",instance="rarely-used"}', value: 1}
          - {labels: '{alertname="StrandlineEventsMissing",instance="trimmed-quiet"}', value: 1}
          - {labels: '{alertname="StrandlineEventsMissing",instance="trimmed-busy"}', value: 1}
          - {labels: '{alertname="StrandlineSubscriptionExpired",instance="left-behind"}', value: 1}

  - name: requests of the store are slow
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_store_request_seconds_bucket{instance="busy",outcome="stored",le="1.0"}', values: 0x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="busy",outcome="stored",le="5.0"}', values: 0+900x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="busy",outcome="stored",le="+Inf"}', values: 0+900x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="quiet",outcome="stored",le="1.0"}', values: 0x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="quiet",outcome="stored",le="5.0"}', values: *quiet}
      - {series: 'strandline_store_request_seconds_bucket{instance="quiet",outcome="stored",le="+Inf"}', values: *quiet}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-busy",outcome="read",le="1.0"}', values: 0+900x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-busy",outcome="read",le="5.0"}', values: 0+900x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-busy",outcome="read",le="+Inf"}', values: 0+900x29}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-quiet",outcome="read",le="1.0"}', values: *quiet}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-quiet",outcome="read",le="5.0"}', values: *quiet}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-quiet",outcome="read",le="+Inf"}', values: *quiet}
      - {series: 'strandline_store_request_seconds_bucket{instance="healthy-quiet",outcome="followed",le="+Inf"}', values: 0+4x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineSlow",instance="busy"}', value: 1}
          - {labels: '{alertname="StrandlineSlow",instance="quiet"}', value: 1}

  - name: the disk fills up
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_disk_free_bytes{instance="healthy"}', values: 2e9x29}
      - {series: 'strandline_disk_size_bytes{instance="healthy"}', values: 1e10x29}
      - {series: 'strandline_requests_refused_total{instance="healthy",status="507"}', values: 0x29}
      - {series: 'strandline_disk_free_bytes{instance="low"}', values: 2e9-1e8x14 5e8x14}
      - {series: 'strandline_disk_size_bytes{instance="low"}', values: 1e10x29}
      - {series: 'strandline_disk_free_bytes{instance="full-idle"}', values: 4096x29}
      - {series: 'strandline_disk_size_bytes{instance="full-idle"}', values: 1e10x29}
      - {series: 'strandline_requests_refused_total{instance="full-idle",status="507"}', values: 0x29}
      - {series: 'strandline_disk_free_bytes{instance="quota-quiet"}', values: 2e9x29}
      - {series: 'strandline_requests_refused_total{instance="quota-quiet",status="507"}', values: *quiet}
      - {series: 'strandline_requests_refused_total{instance="quota-once",status="507"}', values: 0x9 1x19}
      - {series: 'strandline_requests_refused_total{instance="quota-busy",status="507"}', values: 0+900x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineDiskLow",instance="low"}', value: 1}
          - {labels: '{alertname="StrandlineDiskLow",instance="full-idle"}', value: 1}
          - {labels: '{alertname="StrandlineDiskFull",instance="full-idle"}', value: 1}
          - {labels: '{alertname="StrandlineDiskFull",instance="quota-quiet"}', value: 1}
          - {labels: '{alertname="StrandlineDiskFull",instance="quota-once"}', value: 1}
          - {labels: '{alertname="StrandlineDiskFull",instance="quota-busy"}', value: 1}
          - {labels: '{alertname="StrandlineFails",instance="quota-busy"}', value: 1}

  - name: syncs are slow, or hang
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_sync_seconds_sum{instance="busy"}', values: 0+60x29}
      - {series: 'strandline_sync_seconds_count{instance="busy"}', values: 0+100x29}
      - {series: 'strandline_sync_seconds_sum{instance="quiet"}', values: 0x2 0.5x2 1x2 1.5x2 2x2 2.5x2 3x2 3.5x2 4x2 4.5x2}
      - {series: 'strandline_sync_seconds_count{instance="quiet"}', values: *quiet}
      - {series: 'strandline_sync_seconds_sum{instance="healthy-busy"}', values: 0+59x29}
      - {series: 'strandline_sync_seconds_count{instance="healthy-busy"}', values: 0+9000x29}
      - {series: 'strandline_sync_seconds_sum{instance="healthy-quiet"}', values: 0x2 0.02x2 0.04x2 0.06x2 0.08x2 0.1x2 0.12x2 0.14x2 0.16x2 0.18x2}
      - {series: 'strandline_sync_seconds_count{instance="healthy-quiet"}', values: *quiet}
      - {series: 'strandline_sync_seconds_sum{instance="healthy-idle"}', values: 1x29}
      - {series: 'strandline_sync_seconds_count{instance="healthy-idle"}', values: 9x29}
      - {series: 'strandline_sync_seconds_sum{instance="slow-once"}', values: 0x9 5x19}
      - {series: 'strandline_sync_seconds_count{instance="slow-once"}', values: 0x9 1x19}
      - {series: 'strandline_sync_running_seconds{instance="hanging"}', values: 0x9 30+60x19}
      - {series: 'strandline_sync_running_seconds{instance="healthy-busy"}', values: 0.005x29}
      - {series: 'strandline_sync_running_seconds{instance="slow-once"}', values: 0x9 12 0x18}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineSyncsSlow",instance="busy"}', value: 1}
          - {labels: '{alertname="StrandlineSyncsSlow",instance="quiet"}', value: 1}
          - {labels: '{alertname="StrandlineSyncHangs",instance="hanging"}', value: 1}

  - name: a follower is dead, fails, or needs an operator
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_follower_lag_seconds{instance="dead",follower="mailer"}', values: 0x4 0+60x24}
      - {series: 'strandline_follower_lag_seconds{instance="too-slow",follower="mailer"}', values: 0+30x29}
      - {series: 'strandline_follower_lag_seconds{instance="bursts",follower="mailer"}', values: 0+60x3 150+60x3 300+60x3 450+60x3 600+60x3 750+60x3 900+60x3 1050+60x1}
      - {series: 'strandline_follower_lag_seconds{instance="no-matches",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_lag_events{instance="no-matches",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_handler_failing{instance="no-matches",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_needs_operator{instance="no-matches",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_lag_seconds{instance="healthy-busy",follower="mailer"}', values: 1x29}
      - {series: 'strandline_follower_lag_events{instance="healthy-busy",follower="mailer"}', values: 1000x29}
      - {series: 'strandline_follower_handler_failing{instance="healthy-busy",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_lag_seconds{instance="catching-up",follower="mailer"}', values: 90000-3000x29}
      - {series: 'strandline_follower_lag_seconds{instance="taken-over",follower="mailer"}', values: 0x4 30 90 0x22}
      - {series: 'strandline_follower_handler_failing{instance="failing-quiet",follower="mailer"}', values: 1x29}
      - {series: 'strandline_follower_lag_events{instance="failing-quiet",follower="mailer"}', values: 1x29}
      - {series: 'strandline_follower_handler_failing{instance="failing-busy",follower="mailer"}', values: 1x29}
      - {series: 'strandline_follower_lag_events{instance="failing-busy",follower="mailer"}', values: 1000x29}
      - {series: 'strandline_follower_handler_failing{instance="failed-once",follower="mailer"}', values: 0x4 1 1 0x22}
      - {series: 'strandline_follower_lag_events{instance="failed-once",follower="mailer"}', values: 5x29}
      - {series: 'strandline_follower_handler_failing{instance="nothing-pending",follower="mailer"}', values: 1x29}
      - {series: 'strandline_follower_lag_events{instance="nothing-pending",follower="mailer"}', values: 0x29}
      - {series: 'strandline_follower_needs_operator{instance="stranded",follower="mailer"}', values: 1x29}
      - {series: 'strandline_followers_read_age_seconds{instance="unreadable"}', values: 0+60x29}
      - {series: 'strandline_followers_read_age_seconds{instance="healthy-busy"}', values: 60x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineFollowerStalled",instance="dead"}', value: 1}
          - {labels: '{alertname="StrandlineFollowerStalled",instance="too-slow"}', value: 1}
          - {labels: '{alertname="StrandlineFollowerStalled",instance="bursts"}', value: 1}
          - {labels: '{alertname="StrandlineFollowerFails",instance="failing-quiet"}', value: 1}
          - {labels: '{alertname="StrandlineFollowerFails",instance="failing-busy"}', value: 1}
          - {labels: '{alertname="StrandlineFollowerNeedsOperator",instance="stranded"}', value: 1}
          - {labels: '{alertname="StrandlineFollowersUnknown",instance="unreadable"}', value: 1}

  - name: a reload fails, or the certificate expires
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_reload_failed{instance="bad-tokens",file="access"}', values: 0x4 1x24}
      - {series: 'strandline_reload_failed{instance="bad-key",file="certificate"}', values: 0x4 1x24}
      # The key is written a moment after its certificate.
      - {series: 'strandline_reload_failed{instance="renewed",file="certificate"}', values: 0x4 1 0x23}
      # The test begins at the time 0. These are 13 and 15 days.
      - {series: 'strandline_certificate_expiry_timestamp_seconds{instance="expiring"}', values: 1123200x29}
      - {series: 'strandline_certificate_expiry_timestamp_seconds{instance="renewed"}', values: 1296000x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="StrandlineReloadFailed",instance="bad-tokens"}', value: 1}
          - {labels: '{alertname="StrandlineReloadFailed",instance="bad-key"}', value: 1}
          - {labels: '{alertname="StrandlineCertificateExpires",instance="expiring"}', value: 1}

  - name: a cluster is degraded, or its log is short
    interval: 1m
    input_series:
      - *target
      - {series: 'strandline_cluster_condition{instance="healthy",condition="ready"}', values: 0 1x119}
      - {series: 'strandline_cluster_condition{instance="healthy",condition="disk_full"}', values: 0x120}
      - {series: 'strandline_cluster_nodes_missing{instance="healthy"}', values: 0x9 1 0x109}
      - {series: 'strandline_cluster_log_warning{instance="healthy"}', values: 0x120}
      - {series: 'strandline_cluster_log_covered_seconds{instance="healthy"}', values: 0+60x120}
      - {series: 'strandline_cluster_condition{instance="unready",condition="ready"}', values: 0x120}
      - {series: 'strandline_cluster_nodes_missing{instance="lonely"}', values: 1x120}
      - {series: 'strandline_cluster_log_warning{instance="warned"}', values: 1x120}
      - {series: 'strandline_cluster_log_covered_seconds{instance="short"}', values: 600x120}
    promql_expr_test:
      - expr: *fired
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="StrandlineClusterDegraded",instance="unready"}', value: 1}
          - {labels: '{alertname="StrandlineClusterDegraded",instance="lonely"}', value: 1}
          - {labels: '{alertname="StrandlineClusterDegraded",instance="warned"}', value: 1}
          - {labels: '{alertname="StrandlineLogShort",instance="short"}', value: 1}
