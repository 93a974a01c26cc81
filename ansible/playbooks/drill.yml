---
# Causes a real failure of one control-plane node under load, measures it, and prints a verdict. This only works with local hosts, because Quorate
# created them and can restore their power. For all other hosts Quorate refuses, and the play ends with its message. `-e quorate_file=FILE` names
# the cluster file.
- name: Test the failure of one control-plane node
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    quorate_bin: "{{ lookup('ansible.builtin.env', 'QUORATE_BIN') | default('quorate', true) }}"
    quorate_drill_fault: power-loss
    quorate_drill_target: leader
    # The directory in which the play was started.
    quorate_drill_report: "{{ lookup('ansible.builtin.env', 'PWD') }}/drill.json"
  tasks:
    - name: Run the drill
      ansible.builtin.command:
        argv:
          - "{{ quorate_bin }}"
          - drill
          - run
          - "{{ quorate_drill_fault }}"
          - --target
          - "{{ quorate_drill_target }}"
          - --report
          - "{{ quorate_drill_report }}"
          - -f
          - "{{ quorate_file }}"
      changed_when: true
      register: quorate_drill

    - name: Show the drill's results
      ansible.builtin.debug:
        msg: "{{ quorate_drill.stdout_lines | default([]) }}"
