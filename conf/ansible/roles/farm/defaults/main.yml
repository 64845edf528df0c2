# A .deb or .rpm file on the controller, or the name of a package in a repository of the servers.
farm_package: farm

# The name of a new cluster.
farm_cluster: farm
# All hosts of the cluster, also those that --limit leaves out. A cluster is created only if none of them is a member.
farm_hosts: "{{ ansible_play_hosts_all if 'farm' not in group_names else groups['farm'] }}"

# For each host, and only until it is a member. An empty value leaves the choice to farmctl setup.
farm_role: server
farm_name: ""
farm_address: ""
farm_interface: ""

# {kind: exclusive, address: 192.0.2.99, routers: [192.0.2.1]}, {kind: plain, routers: [...]} or {kind: none}. Empty: not managed.
farm_tie_break: {}
# [{name: anna, role: admin, password: ..., keep_password: false}]
farm_users: []
# [{name: prometheus, role: monitor, expires: 90d, dest: a file on the controller}]
farm_tokens: []
# [{name: pages, src: a directory on the controller, start: true, restart: true}]
farm_modules: []
