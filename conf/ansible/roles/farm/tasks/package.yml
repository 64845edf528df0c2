- name: Copy the package
  ansible.builtin.copy:
    src: "{{ farm_package }}"
    dest: "{{ farm_scratch.path }}/{{ farm_package | basename }}"
    mode: "0644"
  when: farm_package.endswith(('.deb', '.rpm'))
  check_mode: false
  changed_when: false

# One server at a time, because an upgrade restarts the daemon.
- name: Install the .deb file
  ansible.builtin.apt:
    deb: "{{ farm_scratch.path }}/{{ farm_package | basename }}"
  when: farm_package.endswith('.deb')
  throttle: 1

- name: Install the .rpm file
  ansible.builtin.dnf:
    name: "{{ farm_scratch.path }}/{{ farm_package | basename }}"
    # A file that was built with make packages has no signature.
    disable_gpg_check: true
  when: farm_package.endswith('.rpm')
  throttle: 1

- name: Install the package from a repository
  ansible.builtin.package:
    name: "{{ farm_package }}"
  when: not farm_package.endswith(('.deb', '.rpm'))
  throttle: 1
