# An example: ansible-playbook -i INVENTORY site.yml. docs/operate/ansible.md describes the variables.
- name: Set up Farm
  hosts: farm
  become: true
  roles:
    - farm
