---
- name: "Run the next step of this load balancer: {{ loadbalancer_step.what }}"
  quorate.cluster.node:
    what: "{{ loadbalancer_step.what }}"
    binary: "{{ loadbalancer_step.binary }}"
    differences: "{{ loadbalancer_step.differences }}"
    carried: "{{ (loadbalancer_step.carried | to_json) if loadbalancer_step.carried is defined else omit }}"
  notify: Wait until the balancer listens
