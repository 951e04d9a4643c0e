# Alert rules on the kubelet's metrics, which continue when a full disk has stopped a member. The chart narrows
# them to its own claims.
groups:
  - name: stele-volumes
    rules:
      - alert: EtcdDiskFilling
        expr: >-
          kubelet_volume_stats_available_bytes{persistentvolumeclaim=~".+"}
          / kubelet_volume_stats_capacity_bytes{persistentvolumeclaim=~".+"} < 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of {{ $labels.persistentvolumeclaim }} is free. Grow it."
          runbook_url: docs/recovering/alerts.md#etcddiskfilling
      - alert: EtcdDiskAlmostFull
        expr: >-
          kubelet_volume_stats_available_bytes{persistentvolumeclaim=~".+"}
          / kubelet_volume_stats_capacity_bytes{persistentvolumeclaim=~".+"} < 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.persistentvolumeclaim }} is almost full. A member stops when it cannot write."
          runbook_url: docs/recovering/alerts.md#etcddiskalmostfull
