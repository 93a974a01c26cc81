---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Changes the cluster until it matches its file. The planner decides the order, and each host decides whether a step is done. This play requests the
# next steps, passes them to the hosts, and repeats.
- name: Apply the cluster file
  hosts: quorate
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Show pending changes
      when: ansible_check_mode
      ansible.builtin.include_tasks: tasks/foresee.yml

    - name: Apply the changes
      when: not ansible_check_mode
      ansible.builtin.include_tasks: tasks/bring.yml
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_accept: []
    quorate_goal: []
    quorate_becomes_whole: true
    quorate_adds_nodes: true
