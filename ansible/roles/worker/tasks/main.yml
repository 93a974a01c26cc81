---
- name: "Run the next step of this worker: {{ worker_step.what }}"
  quorate.cluster.node:
    what: "{{ worker_step.what }}"
    binary: "{{ worker_step.binary }}"
    differences: "{{ worker_step.differences }}"
    carried: "{{ (worker_step.carried | to_json) if worker_step.carried is defined else omit }}"
