# The temporary directory also exists with --check, because the package and the modules can only be compared on the server.
- name: Create a temporary directory
  ansible.builtin.tempfile:
    state: directory
    prefix: farm.
  register: farm_scratch
  check_mode: false
  changed_when: false

- name: Set up Farm
  block:
    - name: Install the package
      ansible.builtin.import_tasks: package.yml

    - name: Create or join the cluster
      ansible.builtin.import_tasks: member.yml

    # With --check, the first server may not be a member yet.
    - name: Apply the settings of the cluster on one server
      ansible.builtin.include_tasks: settings.yml
      when: inventory_hostname == farm_first_server and (farm_is_member or not ansible_check_mode)
  always:
    - name: Remove the temporary directory
      ansible.builtin.file:
        path: "{{ farm_scratch.path }}"
        state: absent
      check_mode: false
      changed_when: false
