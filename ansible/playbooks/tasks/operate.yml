---
# --limit looks as if it chose the nodes. It does not, and other hosts drain a node.
- name: Check that all hosts are in this play
  ansible.builtin.assert:
    that: groups['quorate'] | difference(ansible_play_hosts_all) | length == 0
    fail_msg: "run the play without --limit, on all hosts of the cluster file: its variables name the nodes"
    quiet: true
  run_once: true

- name: Show pending changes
  when: ansible_check_mode
  ansible.builtin.include_tasks: foresee.yml

- name: Apply the changes
  when: not ansible_check_mode
  ansible.builtin.include_tasks: bring.yml
