---
- name: "Run the next step of this control-plane node: {{ master_step.what }}"
  quorate.cluster.node:
    what: "{{ master_step.what }}"
    binary: "{{ master_step.binary }}"
    differences: "{{ master_step.differences }}"
    carried: "{{ (master_step.carried | to_json) if master_step.carried is defined else omit }}"
