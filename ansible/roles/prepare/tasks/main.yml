---
- name: "Run the next step of this host: {{ prepare_step.what }}"
  quorate.cluster.node:
    what: "{{ prepare_step.what }}"
    binary: "{{ prepare_step.binary }}"
    differences: "{{ prepare_step.differences }}"
    carried: "{{ (prepare_step.carried | to_json) if prepare_step.carried is defined else omit }}"
