---
- name: Run all steps under the lock
  block:
    - name: Create a directory for the lock file
      ansible.builtin.tempfile:
        state: directory
        prefix: quorate-
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: false
      register: quorate_place

    - name: Take the lock if there is something to do
      ansible.builtin.command:
        argv: >-
          {{ [quorate_bin, 'lock', 'take', '-f', quorate_file, '--out', quorate_place.path ~ '/fence', '-o', 'json']
             + quorate_goal + quorate_take | default([]) + quorate_accept }}
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: quorate_taken.rc == 0 and (quorate_taken.stdout | from_json).steps > 0
      register: quorate_taken

    - name: Show where the backup and its key are
      ansible.builtin.debug:
        msg: "{{ quorate_taken.stderr_lines | select('search', 'backup-identity|Saved a backup') | list }}"
      run_once: true
      when: quorate_taken.stderr is search('backup-identity|Saved a backup')

    - name: Record the remaining steps
      ansible.builtin.set_fact:
        quorate_left: "{{ (quorate_taken.stdout | from_json).steps }}"
        quorate_round: 0

    # Ansible has no loop with a condition. Tasks can include themselves instead, but only to a limited depth. So this runs up to ten rounds at a
    # time, once for every ten steps and a few times more.
    - name: Continue until nothing is left
      ansible.builtin.include_tasks: rounds.yml
      loop: "{{ range((quorate_left | int) // 10 + 4) | list }}"
      loop_control:
        loop_var: quorate_ten

    - name: Check that all steps are complete
      ansible.builtin.assert:
        that: quorate_left | int == 0
        fail_msg: "{{ quorate_left }} steps are not complete after {{ quorate_round }} rounds; `quorate status` shows the cluster's problems"
        quiet: true
      run_once: true

    - name: Release the lock
      ansible.builtin.command:
        argv: ["{{ quorate_bin }}", lock, release, "{{ quorate_place.path }}/fence"]
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: false
      when: (quorate_taken.stdout | from_json).steps > 0
      register: quorate_released

    - name: The operation is complete. Wait until the cluster is healthy, with its DNS on two nodes
      ansible.builtin.command:
        argv: "{{ [quorate_bin, 'step', 'settle', '-f', quorate_file] + quorate_accept }}"
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: "'all pods of cluster DNS run on one node' in quorate_settled.stderr"
      # In site.yml, the next task waits longer and decides.
      failed_when: quorate_settled.rc != 0 and not quorate_adds_nodes | default(false)
      when: quorate_moves_pods | default(false) or (quorate_adds_nodes | default(false) and (quorate_taken.stdout | from_json).steps > 0)
      register: quorate_settled

    - name: Wait until the cluster is healthy
      ansible.builtin.command:
        argv: ["{{ quorate_bin }}", status, "-f", "{{ quorate_file }}", "-o", json]
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: false
      when: quorate_becomes_whole | default(false) | bool
      register: quorate_status
      until: quorate_status.rc == 0
      retries: 36
      delay: 5
  always:
    - name: Release the lock after a failure
      ansible.builtin.command:
        argv: ["{{ quorate_bin }}", lock, release, "{{ quorate_place.path }}/fence"]
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: false
      # The play has failed already, and a host that is down keeps its lock.
      failed_when: false
      when:
        - quorate_releases_on_failure | default(false)
        - quorate_released is not defined
        - quorate_taken.rc | default(1) == 0
        - (quorate_taken.stdout | from_json).steps > 0

    # The hosts keep the lock, and the cluster file is enough to take it again.
    - name: Remove the directory of the lock file
      ansible.builtin.file:
        path: "{{ quorate_place.path }}"
        state: absent
      delegate_to: localhost
      run_once: true
      become: false
      changed_when: false
      when: quorate_place.path is defined
