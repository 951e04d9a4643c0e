# Input for `promtool test rules`. Each case asserts the complete set of firing alerts.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster without backups, after the removal of a member
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - {series: 'etcd_server_is_learner{job="a",instance="0"}', values: 0+0x30}
      - {series: 'etcd_network_known_peers{job="a",instance="0",Remote="0"}', values: 1+0x30}
      - {series: 'etcd_network_known_peers{job="a",instance="0",Remote="1"}', values: 0+0x30}
      - {series: 'stele_backup_enabled{job="a",instance="0"}', values: 0+0x30}
      - {series: 'stele_backup_age_seconds{job="a",instance="0"}', values: 0+60x30}
      - {series: 'stele_tls_expiry_timestamp_seconds{job="a",instance="0"}', values: 31536000+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: one member stays a learner, and then all disappear
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x15}
      - {series: 'etcd_server_has_leader{job="a",instance="1"}', values: 1+0x15}
      - {series: 'etcd_server_is_learner{job="a",instance="1"}', values: 1+0x15}
      - {series: 'etcd_network_known_peers{job="a",instance="0",Remote="0"}', values: 1+0x15}
      - {series: 'etcd_network_known_peers{job="a",instance="0",Remote="1"}', values: 1+0x15}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="EtcdMembersMissing"}', value: 1}]
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="EtcdNoMembers"}', value: 1}]

  - name: one of two clusters has no leader, a full database, old backups and an expiring certificate
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - {series: 'etcd_server_has_leader{job="b",instance="0"}', values: 0+0x30}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="b",instance="0"}', values: 95+0x30}
      - {series: 'etcd_server_quota_backend_bytes{job="b",instance="0"}', values: 100+0x30}
      - {series: 'stele_backup_enabled{job="b",instance="0"}', values: 1+0x30}
      - {series: 'stele_backup_age_seconds{job="b",instance="0"}', values: 0+60x30}
      - {series: 'stele_tls_expiry_timestamp_seconds{job="b",instance="0"}', values: 86400+0x30}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoLeader",job="b"}', value: 1}
          - {labels: '{alertname="EtcdDatabaseNearQuota",job="b"}', value: 1}
          - {labels: '{alertname="EtcdBackupStale",job="b"}', value: 1}
          - {labels: '{alertname="EtcdCertificateExpiring",job="b"}', value: 1}

  - name: one of two prefixes is at its limit, and the limits file is invalid
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - {series: 'stele_prefix_limit_usage_ratio{job="a",instance="0",prefix="/a/"}', values: 1+0x30}
      - {series: 'stele_prefix_limit_usage_ratio{job="a",instance="0",prefix="/b/"}', values: 0.5+0x30}
      - {series: 'stele_prefix_limit_exceeded_total{job="a",instance="0",prefix="/a/"}', values: 0+1x30}
      - {series: 'stele_prefix_limit_exceeded_total{job="a",instance="0",prefix="/b/"}', values: 7+0x30}
      - {series: 'stele_prefix_limits_file_invalid{job="a",instance="0"}', values: 1+0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdPrefixNearLimit"}', value: 1}
          - {labels: '{alertname="EtcdPrefixLimitExceeded"}', value: 1}
          - {labels: '{alertname="EtcdPrefixLimitsFileInvalid"}', value: 1}

  - name: an alarm outlasts the member that it names, and is then disarmed, on Stele and on etcd
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - series: etcd_debugging_server_alarms{job="a",instance="0",server_id="2",alarm_type="NOSPACE"}
        values: _x5 1+0x9 stale
      - series: etcd_debugging_server_alarms{job="a",instance="1",server_id="2",alarm_type="NOSPACE"}
        values: _x5 1+0x9 0+0x15
      - series: etcd_debugging_server_alarms{job="a",instance="2",server_id="2",alarm_type="NOSPACE"}
        values: _x5 1 stale
      - series: etcd_debugging_server_alarms{job="a",instance="0",server_id="0",alarm_type="CORRUPT"}
        values: _x20 1+0x10
    promql_expr_test:
      - expr: &alarms count by (alertname, alarm_type) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: *alarms
        eval_time: 10m
        exp_samples: [{labels: '{alertname="EtcdAlarmActive",alarm_type="NOSPACE"}', value: 1}]
      - {expr: *alarms, eval_time: 16m, exp_samples: []}
      - expr: *alarms
        eval_time: 20m
        exp_samples: [{labels: '{alertname="EtcdAlarmActive",alarm_type="CORRUPT"}', value: 1}]

  - name: all members of one cluster go down, and later those of the other
    interval: 1m
    input_series:
      - {series: 'up{job="a",instance="0"}', values: 1+0x5 0+0x35}
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x5 stale}
      - {series: 'up{job="b",instance="0"}', values: 1+0x20 0+0x20}
      - {series: 'etcd_server_has_leader{job="b",instance="0"}', values: 1+0x20 stale}
    promql_expr_test:
      - expr: &jobs count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: *jobs
        eval_time: 22m
        exp_samples: [{labels: '{alertname="EtcdNoMembers",job="a"}', value: 1}]
      - expr: *jobs
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoMembers",job="a"}', value: 1}
          - {labels: '{alertname="EtcdNoMembers",job="b"}', value: 1}

  - name: a cluster is taken out of the configuration, and a job of another program is down
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - {series: 'up{job="b",instance="0"}', values: 1+0x5 stale}
      - {series: 'etcd_server_has_leader{job="b",instance="0"}', values: 1+0x5 stale}
      - {series: 'up{job="node",instance="0"}', values: 0+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: a member is wiped at minute 20 while the backup store is down, and the store returns at minute 36
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x40}
      - {series: 'stele_backup_enabled{job="a",instance="0"}', values: 1+0x40}
      - {series: 'stele_backup_enabled{job="a",instance="1"}', values: 1+0x40}
      - {series: 'stele_backup_age_seconds{job="a",instance="0"}', values: 0+60x35 5+0x4}
      - {series: 'stele_backup_age_seconds{job="a",instance="1"}', values: 0+60x19 Inf 1260+60x14 5+0x4}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: &stale [{labels: '{alertname="EtcdBackupStale"}', value: 1}]}
      - {expr: *firing, eval_time: 21m, exp_samples: *stale}
      - {expr: *firing, eval_time: 27m, exp_samples: *stale}
      - {expr: *firing, eval_time: 32m, exp_samples: *stale}
      - {expr: *firing, eval_time: 36m, exp_samples: []}

  - name: a new cluster never writes a backup, and in another only a member that is cut off knows of none
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="a",instance="0"}', values: 1+0x30}
      - {series: 'stele_backup_enabled{job="a",instance="0"}', values: 1+0x30}
      - {series: 'stele_backup_age_seconds{job="a",instance="0"}', values: Inf+0x30}
      - {series: 'stele_backup_enabled{job="b",instance="0"}', values: 1+0x30}
      - {series: 'stele_backup_enabled{job="b",instance="1"}', values: 1+0x30}
      - {series: 'stele_backup_age_seconds{job="b",instance="0"}', values: Inf+0x3 5+0x26}
      - {series: 'stele_backup_age_seconds{job="b",instance="1"}', values: Inf+0x30}
    promql_expr_test:
      - {expr: *jobs, eval_time: 4m, exp_samples: []}
      - {expr: *jobs, eval_time: 6m, exp_samples: &only_a [{labels: '{alertname="EtcdBackupStale",job="a"}', value: 1}]}
      - {expr: *jobs, eval_time: 30m, exp_samples: *only_a}
