---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Removes a node that the cluster file no longer names, as `quorate remove` does. The inventory no longer has its host, so the controller resets it.
- name: Remove a node
  hosts: quorate
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that a node is named
      ansible.builtin.assert:
        that: quorate_remove_node | string | length > 0
        fail_msg: "name the node: -e quorate_remove_node=NODE"
        quiet: true
      run_once: true

    - name: Show or apply the changes
      ansible.builtin.import_tasks: tasks/operate.yml
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_accept: []
    quorate_remove_node: ""
    quorate_goal: ["--remove={{ quorate_remove_node }}"]
    quorate_moves_pods: true
