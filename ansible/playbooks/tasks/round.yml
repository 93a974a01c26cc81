---
- name: Get the next steps
  ansible.builtin.command:
    argv: ["{{ quorate_bin }}", step, next, "{{ quorate_place.path }}/fence", --testimony-once]
  delegate_to: localhost
  run_once: true
  become: false
  changed_when: false
  # Requests contain settings of the hosts, which must not be in Ansible's log. The next task reports errors.
  no_log: true
  failed_when: false
  register: quorate_said

- name: Check that quorate succeeded
  ansible.builtin.assert:
    that: quorate_said.rc | default(1) == 0
    fail_msg: "{{ quorate_said.stderr | default(quorate_said.msg, true) }}"
    quiet: true
  run_once: true

- name: Record the next steps
  ansible.builtin.set_fact:
    quorate_left: "{{ (quorate_said.stdout | from_json).left }}"
    quorate_requests: "{{ (quorate_said.stdout | from_json).hosts }}"
    quorate_testimony: "{{ (quorate_said.stdout | from_json).testimony | default({}) }}"
    quorate_round: "{{ quorate_round | int + 1 }}"
  run_once: true
  no_log: true

- name: Check that all hosts with a step are in this play
  ansible.builtin.assert:
    that: quorate_requests | difference(ansible_play_hosts) | length == 0
    fail_msg: >-
      {{ quorate_requests | difference(ansible_play_hosts) | join(', ') }} have the next steps:
      run the play without --limit, on all hosts of the cluster file
    quiet: true
  run_once: true

- name: Run the steps on the hosts
  ansible.builtin.include_tasks: act.yml
  when: inventory_hostname in quorate_requests
  vars:
    quorate_index: 0

# Changes of cloud load balancer targets, reboots, maintenance commands, and steps on hosts that have left the cluster file.
- name: Run the controller's steps
  ansible.builtin.command:
    argv: ["{{ quorate_bin }}", step, run, "{{ quorate_place.path }}/fence", -o, json]
  delegate_to: localhost
  run_once: true
  become: false
  changed_when: quorate_provided.rc == 0 and (quorate_provided.stdout | from_json).steps > 0
  when: (quorate_said.stdout | from_json).provider | length > 0
  register: quorate_provided

# Ansible's shared connection to a host that has rebooted is dead.
- name: Connect again
  ansible.builtin.wait_for_connection:
    timeout: 300
  when: inventory_hostname in (quorate_said.stdout | from_json).provider | map(attribute='host', default='') | list

# Before Ansible 2.16, any_errors_fatal does not apply within a block, so the other hosts would continue.
- name: Check that no host failed
  ansible.builtin.assert:
    that: ansible_play_hosts_all | difference(ansible_play_hosts) | length == 0
    fail_msg: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) | join(', ') }} failed, so the play stops on all hosts; completed steps are kept"
    quiet: true
  run_once: true

- name: Continue
  ansible.builtin.include_tasks: round.yml
  when:
    - quorate_left | int > 0
    - quorate_round | int % 10 != 0
