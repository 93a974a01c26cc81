---
# There is no loop over values that differ between hosts. So hosts whose steps belong to the same role act in parallel.
- name: Run the step's role
  ansible.builtin.include_role:
    name: "quorate.cluster.{{ quorate_step.role }}"
  when: quorate_index < quorate_requests[inventory_hostname] | default([]) | length
  vars:
    quorate_asked: "{{ quorate_requests[inventory_hostname][quorate_index] }}"
    # The observations are the same for all hosts, so `quorate step next` prints them once. In check mode no request is passed to a host.
    quorate_step: >-
      {{ quorate_asked | combine({'carried': quorate_asked.carried | combine({'testimony': quorate_testimony})})
         if quorate_asked.carried is defined and quorate_testimony | default({}) else quorate_asked }}
    prepare_step: "{{ quorate_step }}"
    master_step: "{{ quorate_step }}"
    worker_step: "{{ quorate_step }}"
    cni_step: "{{ quorate_step }}"
    loadbalancer_step: "{{ quorate_step }}"
