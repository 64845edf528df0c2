- name: Copy the files of {{ farm_module.name }}
  ansible.builtin.copy:
    src: "{{ farm_module.src }}/"
    dest: "{{ farm_scratch.path }}/modules/{{ farm_module.name }}/"
    mode: preserve
  check_mode: false
  changed_when: false
  diff: false

- name: Apply {{ farm_module.name }}
  ansible.builtin.command:
    argv: >-
      {{ ['farmctl', 'module', 'apply', farm_scratch.path ~ '/modules/' ~ farm_module.name, '--json']
         + (['--dry-run'] if ansible_check_mode else []) }}
  register: farm_applied
  check_mode: false
  changed_when: farm_applied.rc == 0 and (farm_applied.stdout | from_json).changes | length > 0

- name: Read the state of {{ farm_module.name }}
  ansible.builtin.command: farmctl cluster status --json
  register: farm_status
  check_mode: false
  changed_when: false

# With --check, the commands are ones that do nothing.
- name: Start and restart {{ farm_module.name }}
  vars:
    farm_now: "{{ farm_status.stdout | from_json }}"
    farm_found: "{{ farm_now.modules | selectattr('module.name', 'eq', farm_module.name) | list }}"
    farm_lives: "{{ farm_found | map(attribute='lives') | flatten }}"
    farm_effects: "{{ (farm_applied.stdout | from_json).changes | map(attribute='effect') | list }}"
  when: farm_found | selectattr('module.definition') | selectattr('module.definition.application') | list | length > 0
  block:
    - name: Start {{ farm_module.name }}
      ansible.builtin.command:
        argv: "{{ ['true'] if ansible_check_mode else ['farmctl', 'module', 'start', farm_module.name, '--wait'] }}"
      when:
        - farm_module.start | default(true) | bool
        - farm_lives | length == 0 or farm_lives | rejectattr('wanted') | list | length > 0
      check_mode: false
      changed_when: true

    # A server may notice a moment later that its scripts are outdated.
    - name: Read the pending restarts of {{ farm_module.name }}
      ansible.builtin.shell: sleep {{ 2 if 'next-run' in farm_effects else 0 }}; farmctl cluster status --json
      register: farm_later
      check_mode: false
      changed_when: false

    # The condition has this next step only if no request would fail.
    - name: Restart one server after the other for {{ farm_module.name }}
      ansible.builtin.command:
        argv: "{{ ['true'] if ansible_check_mode else ['farmctl', 'module', 'restart', farm_module.name, '--rolling'] }}"
      when:
        - farm_module.restart | default(true) | bool
        - ('farmctl module restart ' ~ farm_module.name ~ ' --rolling') in (farm_later.stdout | from_json).conditions | map(attribute='next') | list
      check_mode: false
      changed_when: true
