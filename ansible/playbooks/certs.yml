---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Renews the certificates of control-plane nodes that expire soon, as `quorate certs renew` does.
- name: Renew certificates
  hosts: quorate
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Show or apply the changes
      ansible.builtin.import_tasks: tasks/operate.yml
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_accept: []
    # A list, or names with commas between them. Default: all control-plane nodes.
    quorate_certs_nodes: []
    # In days. The default is that of `quorate certs renew`.
    quorate_certs_expiring_within: ""
    quorate_nodes: >-
      {{ quorate_certs_nodes.replace(',', ' ').split() if quorate_certs_nodes is string else quorate_certs_nodes }}
    quorate_goal: >-
      {{ ['--renew-certs']
         + ([] if quorate_nodes == ['all'] else ['--node'] | product(quorate_nodes) | flatten)
         + (['--expiring-within=' ~ quorate_certs_expiring_within] if quorate_certs_expiring_within | string else []) }}
    quorate_becomes_whole: true
