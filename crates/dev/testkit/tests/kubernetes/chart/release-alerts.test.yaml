# Input for `promtool test rules`, for the rules of the release etcd in the namespace shop.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a removed member's pod keeps running, and then all members disappear
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",job="shop/etcd",instance="0"}', values: 1+0x15}
      - {series: 'up{namespace="shop",job="shop/etcd",instance="0"}', values: 1+0x15}
      - {series: 'up{namespace="shop",job="shop/etcd",instance="1"}', values: 0+0x30}
    promql_expr_test:
      - expr: &firing count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="EtcdInstanceOutsideCluster",namespace="shop"}', value: 1}]
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="EtcdNoMembers",namespace="shop"}', value: 1}]

  - name: all members go down, beside a healthy release, and their pods are later deleted
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",job="shop/etcd",instance="0"}', values: 1+0x5 stale}
      - {series: 'up{namespace="shop",job="shop/etcd",instance="0"}', values: 1+0x5 0+0x14 stale}
      - {series: 'etcd_server_has_leader{namespace="shop",job="shop/events",instance="0"}', values: 1+0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: &down [{labels: '{alertname="EtcdNoMembers",namespace="shop"}', value: 1}]
      - {expr: *firing, eval_time: 22m, exp_samples: *down}

  - name: a volume fills up, beside the full ones of other releases
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",job="shop/etcd",instance="0"}', values: 1+0x50}
      - series: kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="data-etcd-0"}
        values: 50+0x15 20+0x20 5+0x10
      - series: kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="data-etcd-0"}
        values: 100+0x50
      - series: kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="data-etcd-events-0"}
        values: 1+0x50
      - series: kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="data-etcd-events-0"}
        values: 100+0x50
      - series: kubelet_volume_stats_available_bytes{namespace="other",persistentvolumeclaim="data-etcd-0"}
        values: 1+0x50
      - series: kubelet_volume_stats_capacity_bytes{namespace="other",persistentvolumeclaim="data-etcd-0"}
        values: 100+0x50
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 35m
        exp_samples: [{labels: '{alertname="EtcdDiskFilling",namespace="shop"}', value: 1}]
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="EtcdDiskFilling",namespace="shop"}', value: 1}
          - {labels: '{alertname="EtcdDiskAlmostFull",namespace="shop"}', value: 1}
