---
# Ansible skips a play without hosts, and reports success.
- name: Fail if the Quorate inventory is missing
  ansible.builtin.assert:
    that: groups['quorate'] | default([]) | length > 0
    fail_msg: >-
      no host is in the group quorate. Write a file quorate.yml with the lines `plugin: quorate.cluster.hosts` and `file: prod.yaml`, the name of your
      cluster file, and add it to the inventories: -i quorate.yml
    quiet: true
