# promtool test rules control-plane.test.yaml
rule_files: [control-plane.yaml]
tests:
  - name: a verdict alerts once it lasts, and not during an operation
    interval: 1m
    input_series:
      - { series: 'quorate_check_timestamp_seconds{cluster="a", instance="cp-1"}', values: 0+60x70 }
      - { series: 'quorate_alerts_delayed{cluster="a", instance="cp-1"}', values: 0+0x4 1+0x19 0+0x45 }
      - { series: 'quorate_verdict{cluster="a", instance="cp-1", verdict="no-redundancy"}', values: 0 1 0+0x2 1+0x24 0+0x40 }
      - { series: 'quorate_verdict{cluster="a", instance="cp-1", verdict="quorum-lost"}', values: 0+0x29 1+0x4 0+0x35 }
      - { series: 'quorate_verdict{cluster="a", instance="cp-1", verdict="unknown"}', values: 0+0x34 1+0x9 0+0x25 }
      - { series: 'quorate_problems{cluster="a", instance="cp-1", code="disk-full"}', values: _x45 1+0x25 }
    promql_expr_test:
      - { expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3m, exp_samples: [] }
      - { expr: *firing, eval_time: 24m, exp_samples: [] }
      - { expr: *firing, eval_time: 28m, exp_samples: [{ labels: '{alertname="QuorateNoRedundancy"}', value: 1 }] }
      - { expr: *firing, eval_time: 33m, exp_samples: [{ labels: '{alertname="QuorateQuorumLost"}', value: 1 }] }
      - { expr: *firing, eval_time: 42m, exp_samples: [{ labels: '{alertname="QuorateRedundancyUnknown"}', value: 1 }] }
      - { expr: *firing, eval_time: 55m, exp_samples: [] }
      - { expr: *firing, eval_time: 62m, exp_samples: [{ labels: '{alertname="QuorateProblem"}', value: 1 }] }

  - name: the timer stops after 10 minutes, and node_exporter after 20
    interval: 1m
    input_series:
      - { series: 'quorate_check_timestamp_seconds{cluster="a", instance="cp-1"}', values: 0+60x10 600+0x9 stale }
    promql_expr_test:
      - { expr: *firing, eval_time: 14m, exp_samples: [] }
      - { expr: *firing, eval_time: 19m, exp_samples: [{ labels: '{alertname="QuorateMonitorStale"}', value: 1 }] }
      - { expr: *firing, eval_time: 25m, exp_samples: [{ labels: '{alertname="QuorateMonitorMissing"}', value: 1 }] }

  - name: the shared address, a failed call, and expiries 10 minutes before their limits
    interval: 1m
    input_series:
      - { series: 'quorate_check_timestamp_seconds{cluster="a", instance="cp-1"}', values: 0+60x30 }
      - { series: 'quorate_shared_address_holders{cluster="a", instance="cp-1"}', values: 1 0 1+0x7 2+0x20 }
      - { series: 'quorate_delivery_failed{cluster="a", instance="cp-1"}', values: 1+0x30 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{cluster="a", instance="cp-1"}', values: 605400+0x30 }
      - { series: 'quorate_ca_expiry_timestamp_seconds{cluster="a", instance="cp-1"}', values: 15552600+0x30 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuorateSharedAddress"}', value: 1 }
          - { labels: '{alertname="QuorateDeliveryFailed"}', value: 1 }
          - { labels: '{alertname="QuorateCertificateExpires"}', value: 1 }
          - { labels: '{alertname="QuorateCAExpires"}', value: 1 }
