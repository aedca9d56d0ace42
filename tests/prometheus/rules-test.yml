# For `promtool test rules`. Each case has series that must raise an alert, and series that must not.
rule_files: [../../packaging/monitoring/prometheus-rules.yml]

tests:
  - name: a scrape fails
    interval: 1m
    input_series:
      - { series: 'up{job="mainstay"}', values: 1 1 0 0 0 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 3m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{ labels: '{alertname="MainstayDown"}', value: 1 }]

  - name: a failed cluster is down, and a stopped one is not
    interval: 1m
    input_series:
      - { series: 'mainstay_cluster_up{project="p",cluster="shop"}', values: 0x5 }
      - { series: 'mainstay_cluster_status{project="p",cluster="shop",status="failed"}', values: 1x5 }
      - { series: 'mainstay_cluster_up{project="p",cluster="old"}', values: 0x5 }
      - { series: 'mainstay_cluster_status{project="p",cluster="old",status="stopped"}', values: 1x5 }
    alert_rule_test:
      - alertname: MainstayClusterDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { project: p, cluster: shop, severity: critical }
            exp_annotations:
              summary: Cluster shop does not serve clients.
              description: Run `mainstay cluster show shop` for the cause.

  - name: backups are missing or old
    interval: 5m
    input_series:
      - { series: 'up{job="mainstay"}', values: 1x330 }
      - { series: 'mainstay_cluster_recoverable_to_timestamp_seconds{cluster="never"}', values: 0x330 }
      - { series: 'mainstay_cluster_recoverable_to_timestamp_seconds{cluster="once"}', values: 60x330 }
      - { series: 'mainstay_cluster_recoverable_to_timestamp_seconds{cluster="current"}', values: 1+300x330 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 25h, exp_samples: [] }
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - { labels: '{alertname="MainstayNoBackup",cluster="never"}', value: 1 }
          - { labels: '{alertname="MainstayRecoveryPointOld",cluster="once"}', value: 1 }

  - name: only deadlocks that go on count
    interval: 1m
    input_series:
      - { series: 'mainstay_node_deadlocks_total{node="often"}', values: 0+5x30 }
      - { series: 'mainstay_node_deadlocks_total{node="once"}', values: 0 0 50x28 }
    promql_expr_test:
      - expr: count by (node) (count_over_time(ALERTS{alertname="MainstayDeadlocks",alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: [{ labels: '{node="often"}', value: 1 }]

  - name: each alert of Mainstay is passed on once
    interval: 1m
    input_series:
      - { series: 'mainstay_alert_raised_timestamp_seconds{kind="disk_full",object="/",id="al_1"}', values: 1x2 }
      - { series: 'mainstay_alert_raised_timestamp_seconds{kind="disk_full",object="/",id="al_2"}', values: 1x2 }
      - { series: 'mainstay_alert_raised_timestamp_seconds{kind="run_missed",object="shop",id="al_3"}', values: 1x2 }
    promql_expr_test:
      - expr: count by (kind, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{kind="disk_full",severity="critical"}', value: 2 }
          - { labels: '{kind="run_missed",severity="warning"}', value: 1 }

  - name: limits are near or reached
    interval: 1m
    input_series:
      - { series: 'mainstay_limit_used{node="a",limit="connections"}', values: 100x20 }
      - { series: 'mainstay_limit_max{node="a",limit="connections"}', values: 100x20 }
      - { series: 'mainstay_limit_used{node="a",limit="sequence"}', values: 90x20 }
      - { series: 'mainstay_limit_max{node="a",limit="sequence"}', values: 100x20 }
      - { series: 'mainstay_limit_used{node="a",limit="memory"}', values: 50x20 }
      - { series: 'mainstay_limit_max{node="a",limit="memory"}', values: 100x20 }
    promql_expr_test:
      - expr: count by (alertname, limit) (ALERTS{alertstate="firing",node="a"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="MainstayLimitNear",limit="connections"}', value: 1 }
          - { labels: '{alertname="MainstayLimitNear",limit="sequence"}', value: 1 }
          - { labels: '{alertname="MainstayLimitReached",limit="connections"}', value: 1 }
