---
- name: Check that the inventory comes from a cluster file
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Check that the inventory has hosts
      ansible.builtin.import_tasks: tasks/inventory.yml

# Upgrades all nodes to the Kubernetes version of the cluster file, as `quorate upgrade` does. It saves a backup on the controller first.
- name: Upgrade Kubernetes
  hosts: quorate
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check that the version is confirmed
      ansible.builtin.assert:
        that: quorate_upgrade_to | string | length > 0
        fail_msg: "confirm the version of the cluster file: -e quorate_upgrade_to=VERSION"
        quiet: true
      run_once: true

    - name: Show or apply the changes
      ansible.builtin.import_tasks: tasks/operate.yml
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_accept: []
    quorate_upgrade_to: ""
    quorate_upgrade_pause_after: ""
    quorate_upgrade_keep_certificates: false
    # The number of workers that are out of service at a time.
    quorate_upgrade_parallel: 1
    # The directory on the controller for the backup, and the age recipients that it is encrypted for. The defaults are those of `quorate upgrade`.
    quorate_upgrade_backup: ""
    quorate_upgrade_backup_recipients: []
    # Local tasks run in the collection's directory, which its next installation deletes.
    quorate_backup_path: "{{ [lookup('ansible.builtin.env', 'PWD'), quorate_upgrade_backup | expanduser] | path_join }}"
    quorate_take: >-
      {{ (['--dir', quorate_backup_path] if quorate_upgrade_backup else [])
         + (['--recipient'] | product(quorate_upgrade_backup_recipients) | flatten) }}
    quorate_goal: >-
      {{ ['--upgrade=' ~ quorate_upgrade_to, '--parallel=' ~ quorate_upgrade_parallel]
         + (['--keep-certificates'] if quorate_upgrade_keep_certificates | bool else [])
         + (['--pause-after=' ~ quorate_upgrade_pause_after] if quorate_upgrade_pause_after else []) }}
    quorate_moves_pods: true
    # The fix for a failed upgrade may be another operation, such as `quorate replace`.
    quorate_releases_on_failure: true
