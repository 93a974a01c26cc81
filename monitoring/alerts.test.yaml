# promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
tests:
  # A backup at the start, a failed one after 12 hours, and no metrics after 15.
  - interval: 1m
    input_series:
      - { series: 'quorate_backup_interval_seconds{instance="cp-1"}', values: 43200+0x900 }
      - { series: 'quorate_backup_last_success_timestamp_seconds{instance="cp-1"}', values: 1+0x900 }
      - { series: 'quorate_backup_last_failed{instance="cp-1"}', values: 0+0x719 1+0x180 }
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 11h
        exp_samples: []
      - expr: *firing
        eval_time: 13h50m
        exp_samples:
          - { labels: '{alertname="QuorateBackupFailed"}', value: 1 }
      - expr: *firing
        eval_time: 14h10m
        exp_samples:
          - { labels: '{alertname="QuorateBackupFailed"}', value: 1 }
          - { labels: '{alertname="QuorateBackupOverdue"}', value: 1 }
      - expr: *firing
        eval_time: 17h
        exp_samples:
          - { labels: '{alertname="QuorateBackupMetricsMissing"}', value: 1 }
