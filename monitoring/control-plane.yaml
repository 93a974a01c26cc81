# Prometheus rules for the metrics of the control-plane nodes' monitor. All nodes report, and each rule gives one alert for the cluster.
groups:
  - name: quorate-control-plane
    rules:
      - alert: QuorateQuorumLost
        expr: count by (cluster) (quorate_verdict{verdict="quorum-lost"} == 1 unless on (cluster, instance) quorate_alerts_delayed == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A control-plane node of {{ $labels.cluster }} finds no quorum of etcd."
          runbook: docs/reference/alerts.md#quoratequorumlost
      - alert: QuorateNoRedundancy
        expr: count by (cluster) (quorate_verdict{verdict="no-redundancy"} == 1 unless on (cluster, instance) quorate_alerts_delayed == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The control plane of {{ $labels.cluster }} does not survive another loss."
          runbook: docs/reference/alerts.md#quoratenoredundancy
      - alert: QuorateRedundancyUnknown
        expr: count by (cluster) (quorate_verdict{verdict="unknown"} == 1 unless on (cluster, instance) quorate_alerts_delayed == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "It is unknown whether the control plane of {{ $labels.cluster }} survives a loss."
          runbook: docs/reference/alerts.md#quorateredundancyunknown
      - alert: QuorateProblem
        expr: max by (cluster, code) (quorate_problems unless on (cluster, instance) quorate_alerts_delayed == 1)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The control plane of {{ $labels.cluster }} has the problem {{ $labels.code }}."
          runbook: docs/reference/alerts.md#quorateproblem
      - alert: QuorateSharedAddress
        expr: max by (cluster) (quorate_shared_address_holders) != 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node or several nodes hold the shared address of {{ $labels.cluster }}."
          runbook: docs/reference/alerts.md#quoratesharedaddress
      - alert: QuorateCertificateExpires
        expr: min by (cluster) (quorate_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "A certificate of {{ $labels.cluster }} expires within a week."
          runbook: docs/reference/alerts.md#quoratecertificateexpires
      - alert: QuorateCAExpires
        expr: min by (cluster) (quorate_ca_expiry_timestamp_seconds) - time() < 180 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A CA of {{ $labels.cluster }} expires within 180 days."
          runbook: docs/reference/alerts.md#quoratecaexpires
      - alert: QuorateDeliveryFailed
        expr: quorate_delivery_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The last call of the heartbeat or the webhook from {{ $labels.instance }} has failed."
          runbook: docs/reference/alerts.md#quoratedeliveryfailed
      - alert: QuorateMonitorStale
        expr: time() - quorate_check_timestamp_seconds > 5 * 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The metrics of {{ $labels.instance }} are more than five minutes old."
          runbook: docs/reference/alerts.md#quoratemonitorstale
      - alert: QuorateMonitorMissing
        expr: absent(quorate_check_timestamp_seconds)
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: No node reports the state of its control plane.
          runbook: docs/reference/alerts.md#quoratemonitormissing
