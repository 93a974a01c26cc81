---
# Causes a real failure of one control-plane node under load, measures it, and prints a verdict. `-e quorate_file=FILE` names the cluster file.
# The default fault needs local hosts. Other clusters need another `quorate_drill_fault`, and their name in `quorate_drill_cluster`.
- name: Test the failure of one control-plane node
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_drill_fault: power-loss
    # The directory in which the play was started.
    quorate_drill_report: "{{ lookup('ansible.builtin.env', 'PWD') }}/drill.json"
  tasks:
    - name: Run the drill
      ansible.builtin.command:
        argv: >-
          {{ [quorate_bin, 'drill', 'run', quorate_drill_fault]
             + (['--target', quorate_drill_target] if quorate_drill_target is defined else [])
             + (['--cluster', quorate_drill_cluster] if quorate_drill_cluster is defined else [])
             + ['--report', quorate_drill_report, '-f', quorate_file] }}
      changed_when: true
      register: quorate_drill

    - name: Show the drill's results
      ansible.builtin.debug:
        msg: "{{ quorate_drill.stdout_lines | default([]) }}"
