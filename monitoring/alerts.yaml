# Prometheus rules for the metrics of `quorate backup schedule`.
groups:
  - name: quorate-backup
    rules:
      - alert: QuorateBackupFailed
        expr: quorate_backup_last_failed == 1
        labels: { severity: warning }
        annotations:
          summary: "The last backup on {{ $labels.instance }} failed. `quorate status` shows why."
          runbook: docs/reference/alerts.md#quoratebackupfailed
      - alert: QuorateBackupOverdue
        expr: time() - quorate_backup_last_success_timestamp_seconds > quorate_backup_interval_seconds + 2 * 3600
        labels: { severity: critical }
        annotations:
          summary: "The backup on {{ $labels.instance }} is more than two hours overdue."
          runbook: docs/reference/alerts.md#quoratebackupoverdue
      - alert: QuorateBackupMetricsMissing
        expr: absent(quorate_backup_interval_seconds)
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: No node reports scheduled backups.
          runbook: docs/reference/alerts.md#quoratebackupmetricsmissing
