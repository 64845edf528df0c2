- name: Read the tie-break
  ansible.builtin.command: farmctl cluster tie-break --json
  when: farm_tie_break | length > 0
  register: farm_tied
  check_mode: false
  changed_when: false

# Before the modules, because a mirror on two servers needs it. With --check, the command is one that does nothing.
- name: Set the tie-break
  vars:
    farm_now: "{{ (farm_tied.stdout | from_json).tie_break or {'kind': 'none', 'address': '', 'routers': []} }}"
    farm_routers: "{{ farm_tie_break.routers | default([]) }}"
    farm_claimed: "{{ farm_tie_break.address | default('') }}"
  ansible.builtin.command:
    argv: >-
      {{ ['true'] if ansible_check_mode else
         ['farmctl', 'cluster', 'tie-break', farm_tie_break.kind] + (['--address', farm_claimed] if farm_claimed else []) + farm_routers }}
  when:
    - farm_tie_break | length > 0
    - >-
      [farm_now.kind, farm_now.address, farm_now.routers | map(attribute='ip') | sort]
      != [farm_tie_break.kind, farm_claimed, farm_routers | sort]
  check_mode: false
  changed_when: true

- name: Add or update the users
  ansible.builtin.command:
    argv: >-
      {{ ['farmctl', 'user', 'add', item.name, '--role', item.role, '--update', '--json']
         + (['--keep-password'] if item.keep_password | default(false) | bool else [])
         + (['--dry-run'] if ansible_check_mode else []) }}
    stdin: "{{ item.password }}"
  loop: "{{ farm_users }}"
  register: farm_added
  check_mode: false
  changed_when: farm_added.rc == 0 and (farm_added.stdout | from_json).changed
  failed_when: false
  no_log: true

- name: Create the tokens
  ansible.builtin.command:
    argv: >-
      {{ ['farmctl', 'token', 'create', item.name, '--role', item.role, '--expires', item.expires | default('90d') | string, '--update', '--json']
         + (['--dry-run'] if ansible_check_mode else []) }}
  loop: "{{ farm_tokens }}"
  register: farm_created
  check_mode: false
  changed_when: farm_created.rc == 0 and (farm_created.stdout | from_json).changed
  failed_when: false
  no_log: true

- name: Save the new tokens on the controller
  ansible.builtin.copy:
    content: "{{ (item.stdout | from_json).token }}\n"
    dest: "{{ item.item.dest }}"
    mode: "0600"
  loop: "{{ farm_created.results | select('changed') | list }}"
  when: not ansible_check_mode
  delegate_to: localhost
  become: false
  no_log: true

# The tasks above hide their output, because it has passwords and tokens.
- name: Report the users and tokens that were refused
  vars:
    farm_refused: "{{ (farm_added.results + farm_created.results) | selectattr('rc', 'ne', 0) | list }}"
  ansible.builtin.fail:
    msg: "{{ farm_refused | map(attribute='item.name') | zip(farm_refused | map(attribute='stderr')) | map('join', ': ') | list }}"
  when: farm_refused | length > 0

- name: Apply the modules
  ansible.builtin.include_tasks: module.yml
  loop: "{{ farm_modules }}"
  loop_control:
    loop_var: farm_module
    label: "{{ farm_module.name }}"
