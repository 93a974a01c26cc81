---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Converts a cluster that another tool created with one control-plane node: it gets the endpoint and the control-plane nodes in its file, without an
# outage. `quorate_convert_undo` rolls the conversion back. The rounds are the same as in site.yml. Only the goal differs.
- name: Convert a cluster with one control-plane node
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
    quorate_convert_undo: false
    quorate_convert_pause_after: ""
    # The directory on the controller for the control-plane node's backup, and the age recipients that it is encrypted for. The defaults are a
    # folder of quorate, and an identity that quorate creates on the controller once.
    quorate_convert_backup: ""
    quorate_convert_backup_recipients: []
    # Local tasks run in the collection's directory, which its next installation deletes.
    quorate_backup_path: "{{ [lookup('ansible.builtin.env', 'PWD'), quorate_convert_backup | expanduser] | path_join }}"
    quorate_take: >-
      {{ (['--dir', quorate_backup_path] if quorate_convert_backup else [])
         + (['--recipient'] | product(quorate_convert_backup_recipients) | flatten) }}
    quorate_goal: >-
      {{ ['--convert']
         + (['--undo'] if quorate_convert_undo | bool else [])
         + (['--pause-after', quorate_convert_pause_after] if quorate_convert_pause_after else []) }}
    # After a rollback or a pause, the cluster does not have all control-plane nodes in its file.
    quorate_becomes_whole: "{{ not (quorate_convert_undo | bool) and not quorate_convert_pause_after }}"
