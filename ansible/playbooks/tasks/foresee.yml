---
- name: Get all pending steps
  ansible.builtin.command:
    argv: "{{ [quorate_bin, 'step', 'next', '-f', quorate_file] + quorate_goal + quorate_accept }}"
  delegate_to: localhost
  run_once: true
  become: false
  check_mode: false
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

- name: Record the pending steps
  ansible.builtin.set_fact:
    quorate_requests: "{{ (quorate_said.stdout | from_json).hosts }}"
  no_log: true

- name: Show each host's pending steps
  ansible.builtin.include_tasks: act.yml
  loop: "{{ range(quorate_requests.values() | map('length') | max | default(0)) | list }}"
  loop_control:
    loop_var: quorate_index

- name: Show the controller's pending steps
  ansible.builtin.debug:
    msg: "{{ [(item.host ~ ': ' if item.host is defined else '') ~ item.what] + item.differences }}"
  loop: "{{ (quorate_said.stdout | from_json).provider }}"
  loop_control:
    label: "{{ item.stage }}"
  run_once: true
  changed_when: true
