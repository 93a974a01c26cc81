---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Runs a command on nodes, reboots them, or both, as `quorate maintain` and `quorate reboot` do. A play that was interrupted continues. After one that
# was completed, the next play does it all again.
- name: Maintain nodes
  hosts: quorate
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that nodes are named
      ansible.builtin.assert:
        that: quorate_nodes | length > 0
        fail_msg: "name the nodes: -e quorate_maintain_nodes=cp-2,w-1 or -e quorate_maintain_nodes=all"
        quiet: true
      run_once: true

    - name: Check that there is something to do
      ansible.builtin.assert:
        that: quorate_words | length > 0 or quorate_maintain_reboot | bool
        fail_msg: "set quorate_maintain_command, quorate_maintain_reboot=true, or both"
        quiet: true
      run_once: true

    - name: Show or apply the changes
      ansible.builtin.import_tasks: tasks/operate.yml
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_accept: []
    # A list, names with commas between them, or `all`.
    quorate_maintain_nodes: []
    # A list of a program and its arguments, or a string for `sh -c`.
    quorate_maintain_command: []
    quorate_maintain_timeout: ""
    quorate_maintain_reboot: false
    # The number of workers that are out of service at a time.
    quorate_maintain_parallel: 1
    quorate_nodes: >-
      {{ quorate_maintain_nodes.replace(',', ' ').split() if quorate_maintain_nodes is string else quorate_maintain_nodes }}
    quorate_words: >-
      {{ ['sh', '-c', quorate_maintain_command] if quorate_maintain_command is string and quorate_maintain_command
         else quorate_maintain_command | map('string') | list }}
    # The module `command` would expand the controller's environment variables in its arguments. So the JSON has no dollar sign.
    quorate_dollar: '\u0024'
    quorate_goal: >-
      {{ ['--maintain', '--parallel=' ~ quorate_maintain_parallel]
         + (['--all'] if quorate_nodes == ['all'] else ['--node'] | product(quorate_nodes) | flatten)
         + (['--command=' ~ (quorate_words | to_json | replace('$', quorate_dollar))] if quorate_words else [])
         + (['--timeout=' ~ quorate_maintain_timeout] if quorate_maintain_timeout else [])
         + (['--reboot'] if quorate_maintain_reboot | bool else []) }}
    quorate_moves_pods: true
