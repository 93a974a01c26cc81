---
- name: "Run the next step of this pod network: {{ cni_step.what }}"
  quorate.cluster.node:
    what: "{{ cni_step.what }}"
    binary: "{{ cni_step.binary }}"
    differences: "{{ cni_step.differences }}"
    carried: "{{ (cni_step.carried | to_json) if cni_step.carried is defined else omit }}"
