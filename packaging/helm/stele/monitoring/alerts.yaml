# Prometheus alert rules for Stele. They expect one job per cluster, and apply to all jobs; replace
# job=~".+" to select some. Each runbook_url is a path in Stele's repository; replace it with your copy's URL.
groups:
  - name: stele
    rules:
      - alert: EtcdNoMembers
        # A job counts as a cluster if it still has targets and had members in the last day. absent() needs
        # neither, but is true only if all selected jobs are silent. "or on ()" keeps both from firing at once.
        expr: >-
          (count by (namespace, job) (up{job=~".+"})
          and on (namespace, job) max_over_time(etcd_server_has_leader{job=~".+"}[1d])
          unless on (namespace, job) etcd_server_has_leader{job=~".+"})
          or on () absent(etcd_server_has_leader{job=~".+"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            No member {{ with $labels.job }}of {{ . }} {{ end }}reports metrics. The members are down, or wait to
            form a cluster or for a restore.
          runbook_url: docs/recovering/alerts.md#etcdnomembers
      - alert: EtcdNoLeader
        expr: max by (namespace, job) (etcd_server_has_leader{job=~".+"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader and accepts no writes."
          description: >-
            Start the members that are down. If a majority is lost for good, stop the survivors, and
            let etcdutl recover choose the member to recover from.
          runbook_url: docs/recovering/alerts.md#etcdnoleader
      - alert: EtcdAlarmActive
        expr: max by (namespace, job, alarm_type) (etcd_debugging_server_alarms{job=~".+"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the alarm {{ $labels.alarm_type }} and rejects writes."
          runbook_url: docs/recovering/alerts.md#etcdalarmactive
      - alert: EtcdMembersMissing
        expr: >-
          max by (namespace, job) (sum by (namespace, job, instance) (etcd_network_known_peers{job=~".+"}))
          - count by (namespace, job)
          (etcd_server_has_leader{job=~".+"} == 1 unless etcd_server_is_learner{job=~".+"} == 1) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} members that are down, cut off or still learners."
          runbook_url: docs/recovering/alerts.md#etcdmembersmissing
      - alert: EtcdInstanceOutsideCluster
        # A process without a member fails its scrapes, and after a removal no peer counts it as missing.
        expr: up{job=~".+"} == 0 and on (namespace, job) etcd_server_has_leader{job=~".+"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs no member: it was removed, waits to join, is in maintenance or is down."
          runbook_url: docs/recovering/alerts.md#etcdinstanceoutsidecluster
      - alert: EtcdFrequentLeaderChanges
        # A rolling restart can move the leadership once per member.
        expr: max by (namespace, job) (increase(etcd_server_leader_changes_seen_total{job=~".+"}[15m])) > 7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} changes its leader often. Check the disks and the network."
          runbook_url: docs/recovering/alerts.md#etcdfrequentleaderchanges
      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".+"}[5m])) > 0.256
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One in 100 WAL syncs of {{ $labels.instance }} takes over {{ $value | humanizeDuration }}."
          runbook_url: docs/recovering/alerts.md#etcdslowdisk
      - alert: EtcdDatabaseNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".+"} / (etcd_server_quota_backend_bytes{job=~".+"} > 0) > 0.9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The database of {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its quota."
          runbook_url: docs/recovering/alerts.md#etcddatabasenearquota
      - alert: EtcdQuotaReachedSoon
        expr: stele_quota_reached_in_seconds{job=~".+"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database of {{ $labels.instance }} will reach its quota in {{ $value | humanizeDuration }}."
          runbook_url: docs/recovering/alerts.md#etcdquotareachedsoon
      - alert: EtcdPrefixNearLimit
        expr: stele_prefix_limit_usage_ratio{job=~".+"} >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A limit under {{ $labels.prefix }} is {{ $value | humanizePercentage }} used. See etcdctl du."
          runbook_url: docs/recovering/alerts.md#etcdprefixnearlimit
      - alert: EtcdPrefixLimitExceeded
        expr: increase(stele_prefix_limit_exceeded_total{job=~".+"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.instance }} exceed a limit under {{ $labels.prefix }} (mode {{ $labels.mode }})."
          runbook_url: docs/recovering/alerts.md#etcdprefixlimitexceeded
      - alert: EtcdPrefixLimitsFileInvalid
        expr: stele_prefix_limits_file_invalid{job=~".+"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reload its prefix limits, and would not start again."
          runbook_url: docs/recovering/alerts.md#etcdprefixlimitsfileinvalid
      - alert: EtcdDefragmentationFailing
        expr: increase(stele_auto_defrag_failures_total{job=~".+"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An automatic defragmentation of {{ $labels.instance }} failed. Check its free disk space."
          runbook_url: docs/recovering/alerts.md#etcddefragmentationfailing
      - alert: EtcdRecordsRepaired
        expr: increase(stele_records_repaired_total{job=~".+"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} repaired corrupt records. Its disk or memory may be failing."
          runbook_url: docs/recovering/alerts.md#etcdrecordsrepaired
      - alert: EtcdCorruptRecords
        expr: stele_corrupt_records{job=~".+"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has corrupt records that it could not repair."
          runbook_url: docs/recovering/alerts.md#etcdcorruptrecords
      - alert: EtcdMembersDiverged
        expr: stele_digest_mismatch_index{job=~".+"} > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from a peer's."
          runbook_url: docs/recovering/alerts.md#etcdmembersdiverged
      - alert: EtcdClusterSplit
        expr: stele_cluster_split{job=~".+"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches a second cluster with the same ID. Both accept writes."
          runbook_url: docs/recovering/alerts.md#etcdclustersplit
      - alert: EtcdMemberQuarantined
        expr: stele_member_quarantined{job=~".+"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no data, because its data is corrupt or differs from its peers."
          runbook_url: docs/recovering/alerts.md#etcdmemberquarantined
      - alert: EtcdMemberStoppedOnCorruption
        expr: max by (namespace, job, member_id) (stele_member_given_up_timestamp_seconds{job=~".+"})
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.member_id }} of {{ $labels.job }} detected corruption and stopped. Replace it."
          runbook_url: docs/recovering/alerts.md#etcdmemberstoppedoncorruption
      - alert: EtcdLogIncomplete
        expr: stele_log_incomplete{job=~".+"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot vote until a leader has completed its log."
          runbook_url: docs/recovering/alerts.md#etcdlogincomplete
      - alert: EtcdCertificateExpiring
        expr: stele_tls_expiry_timestamp_seconds{job=~".+"} - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A TLS file of the {{ $labels.port }} port of {{ $labels.instance }} expires within 14 days."
          runbook_url: docs/recovering/alerts.md#etcdcertificateexpiring
      - alert: EtcdBackupStale
        # A member that knows of no backup reports infinity, so a new cluster has five minutes for its first one.
        expr: >-
          min by (namespace, job) (stele_backup_age_seconds{job=~".+"} and stele_backup_enabled{job=~".+"} == 1) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The newest backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old."
          runbook_url: docs/recovering/alerts.md#etcdbackupstale
      - alert: EtcdBackupProblem
        expr: stele_backup_problem{job=~".+"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports the backup problem {{ $labels.reason }}."
          runbook_url: docs/recovering/alerts.md#etcdbackupproblem
      - alert: EtcdBackupGap
        expr: increase(stele_backup_gaps_total{job=~".+"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.job }} have a gap, whose moments cannot be restored."
          runbook_url: docs/recovering/alerts.md#etcdbackupgap
