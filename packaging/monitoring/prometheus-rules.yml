# Alert rules for Mainstay. They expect the job to be named "mainstay". See docs/run/prometheus.md.
groups:
  - name: mainstay
    rules:
      - alert: MainstayDown
        expr: up{job="mainstay"} == 0 or absent(up{job="mainstay"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape Mainstay.
          description: Mainstay may be down, and then makes no backups and sends no alerts. Check its service and the scrape token.

      - alert: MainstayClusterDown
        expr: |
          mainstay_cluster_up == 0
            unless on (instance, project, cluster) mainstay_cluster_status{status=~"creating|updating|restoring|stopped|deleting|deleted"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Cluster {{ $labels.cluster }} does not serve clients.
          description: Run `mainstay cluster show {{ $labels.cluster }}` for the cause.

      # Disks are left to Mainstay's own alerts, which come once for a disk instead of once for each node on it.
      - alert: MainstayLimitNear
        expr: mainstay_limit_used{limit!="disk"} / mainstay_limit_max > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.node }} uses {{ $value | humanizePercentage }} of its limit for {{ $labels.limit }}.
          description: Run `mainstay cluster show {{ $labels.cluster }}` for what helps.

      - alert: MainstayLimitReached
        expr: mainstay_limit_used{limit!="disk"} >= mainstay_limit_max
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.node }} has reached its limit for {{ $labels.limit }}, and refuses connections or writes.
          description: Run `mainstay cluster show {{ $labels.cluster }}` for what helps.

      - alert: MainstayNoBackup
        expr: mainstay_cluster_recoverable_to_timestamp_seconds == 0
        for: 26h
        labels:
          severity: warning
        annotations:
          summary: Cluster {{ $labels.cluster }} has no backup that can be restored.
          description: Run `mainstay backup create {{ $labels.cluster }}`, and check its schedule.

      - alert: MainstayRecoveryPointOld
        expr: |
          time() - (mainstay_cluster_recoverable_to_timestamp_seconds > 0) > 26 * 3600
            unless on (instance, project, cluster) mainstay_cluster_status{status="stopped"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A restore of cluster {{ $labels.cluster }} would lose more than 26 hours.
          description: Run `mainstay backup create {{ $labels.cluster }}`, and check its schedule.

      - alert: MainstayDeadlocks
        expr: increase(mainstay_node_deadlocks_total[10m]) > 10
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.node }} keeps having more than one deadlock a minute.
          description: Make the application's transactions lock their rows in the same order.

  # Mainstay's own alerts, with the thresholds of `mainstay alert thresholds`. Keep the two lists of kinds equal.
  - name: mainstay-alerts
    rules:
      - alert: MainstayCriticalAlert
        expr: mainstay_alert_raised_timestamp_seconds{kind=~"node_down|primary_lost|writes_blocked|data_damaged|disk_critical|disk_full|host_unreachable|copy_unreadable"}
        labels:
          severity: critical
        annotations:
          summary: Mainstay reports {{ $labels.kind }} for {{ $labels.object }}.
          description: Run `mainstay alert show {{ $labels.id }}` for the cause and what to do.

      - alert: MainstayAlert
        expr: mainstay_alert_raised_timestamp_seconds{kind!~"node_down|primary_lost|writes_blocked|data_damaged|disk_critical|disk_full|host_unreachable|copy_unreadable"}
        labels:
          severity: warning
        annotations:
          summary: Mainstay reports {{ $labels.kind }} for {{ $labels.object }}.
          description: Run `mainstay alert show {{ $labels.id }}` for the cause and what to do.
