# A member whose daemon is stopped still has its log, so no second cluster is created beside it.
- name: Look for members among all hosts of the cluster
  ansible.builtin.shell:
    cmd: |
      if status=$(farmctl cluster status --json 2>/dev/null); then
        echo "$status"
      elif [ $? != 5 ] && [ -n "$(ls -A /var/lib/farm/log 2>/dev/null)" ]; then
        echo '{"member": false, "stopped": true}'
      else
        echo '{"member": false}'
      fi
  loop: "{{ farm_hosts | union(ansible_play_batch) }}"
  delegate_to: "{{ item }}"
  run_once: true
  ignore_unreachable: true
  register: farm_looked
  check_mode: false
  changed_when: false

- name: Choose the server that creates the cluster, and the one that invites
  vars:
    farm_answers: "{{ farm_looked.results | selectattr('stdout', 'defined') | list }}"
    farm_members: "{{ farm_answers | selectattr('stdout', 'search', '\"member\": ?true') | map(attribute='item') | list }}"
    farm_witnesses: >-
      {{ farm_hosts | union(ansible_play_batch) | map('extract', hostvars) | selectattr('farm_role', 'defined')
         | selectattr('farm_role', 'eq', 'witness') | map(attribute='inventory_hostname') | list }}
    farm_servers: "{{ ansible_play_batch | reject('in', farm_witnesses) | list }}"
  ansible.builtin.set_fact:
    farm_is_member: "{{ inventory_hostname in farm_members }}"
    farm_exists: "{{ farm_members | reject('in', farm_witnesses) | list | length > 0 }}"
    farm_first_server: "{{ (farm_servers | select('in', farm_members) | list + farm_servers + ['']) | first }}"
    farm_inviter: "{{ (farm_members | reject('in', farm_witnesses) | list + farm_servers + ['']) | first }}"
    farm_unclear: >-
      {{ (farm_looked.results | rejectattr('stdout', 'defined') | list
          + farm_answers | selectattr('stdout', 'search', '^{"member": false, "stopped"') | list) | map(attribute='item') | list
         + farm_members }}
    farm_setup: >-
      {{ ['farmctl', 'setup']
         + (['--name', farm_name] if farm_name else [])
         + (['--address', farm_address] if farm_address else [])
         + (['--interface', farm_interface] if farm_interface else []) }}

- name: Make sure that no second cluster is created
  ansible.builtin.assert:
    that: farm_unclear | length == 0 and farm_inviter != ''
    fail_msg: >-
      No running server of the cluster was found. A cluster is created only on a server, and only if no host may already be a member.
      Unreachable, stopped, or a witness that is a member: {{ farm_unclear | join(', ') or 'none' }}.
    quiet: true
  when: not farm_exists

- name: Report that this host would become a member
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} would be set up as a member of the cluster"
  when: ansible_check_mode and not farm_is_member
  changed_when: true

- name: Make this host a member
  when: not ansible_check_mode and not farm_is_member
  block:
    - name: Create the cluster
      ansible.builtin.command:
        argv: "{{ farm_setup + ['--found', farm_cluster] }}"
      when: inventory_hostname == farm_inviter
      changed_when: true

    - name: Get an invitation
      ansible.builtin.command:
        argv: [farmctl, node, invite, --json, --role, "{{ farm_role }}"]
      delegate_to: "{{ farm_inviter }}"
      when: inventory_hostname != farm_inviter
      register: farm_invitation
      changed_when: true
      failed_when: false
      no_log: true

    - name: Report why there is no invitation
      ansible.builtin.fail:
        msg: "{{ farm_invitation.stderr }}"
      when: inventory_hostname != farm_inviter and farm_invitation.rc != 0

    - name: Join the cluster
      ansible.builtin.command:
        argv: "{{ farm_setup + ['--join', (farm_invitation.stdout | from_json).peer, '--role', farm_role, '--token', '-'] }}"
        stdin: "{{ (farm_invitation.stdout | from_json).token }}"
      when: inventory_hostname != farm_inviter
      register: farm_joined
      throttle: 1
      changed_when: true
      failed_when: false
      no_log: true

    - name: Report why the join has failed
      ansible.builtin.fail:
        msg: "{{ farm_joined.stderr }}"
      when: inventory_hostname != farm_inviter and farm_joined.rc != 0
