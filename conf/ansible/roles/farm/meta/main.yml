galaxy_info:
  author: Farm maintainers
  description: Installs Farm, creates or joins a cluster, and applies its modules, users and tie-break
  license: Apache-2.0
  min_ansible_version: "2.14"
dependencies: []
