name: Bug report
description: Quorate does something wrong. For a vulnerability, read SECURITY.md instead.
body:
  - type: textarea
    id: happened
    attributes:
      label: What happened
      description: The command, its whole output, and what you expected.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `quorate --version`.
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Cluster
      description: The hosts' distribution, Kubernetes' version, the pod network, and the tool that created the cluster.
  - type: textarea
    id: report
    attributes:
      label: Report
      description: |
        Run `quorate status -f FILE --report report.tar.gz`, and attach the archive. If a plan was wrong, also attach the run's `decisions.jsonl.gz`.
        Both contain names and addresses. Secrets are removed from the logs by a heuristic, so read them before you share them.
