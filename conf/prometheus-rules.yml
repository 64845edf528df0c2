# Alerts for a farm; see docs/operate/monitoring.md. The loss of one node is a warning, because the other nodes serve its
# clients. An alert is critical if clients are not served.
groups:
  - name: farm
    rules:
      - alert: FarmNodeDown
        expr: up{job="farm"} == 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not respond: the server, its farmd or the network is down"
          description: "farmctl why"

      - alert: FarmNoLeader
        expr: max by (job) (farm_raft_leader_id) == 0
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no leader: nothing can be changed, and no node takes over if another one fails"
          description: "farmctl node list"

      - alert: FarmClientsWithoutNode
        expr: min by (job, module) (farm_module_buckets_unowned) > 0
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "Some clients of {{ $labels.module }} are not served: their buckets have no owner"
          description: "farmctl cluster status"

      - alert: FarmModuleServedByNobody
        expr: max by (job, module) (farm_module_ready) == 0
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "No node accepts clients of {{ $labels.module }}"
          description: "farmctl module show {{ $labels.module }}"

      - alert: FarmModuleServedByOne
        expr: >-
          sum by (job, module) (farm_module_ready) == 1 and on (job) count by (job) (farm_member == 1) > 1
          unless on (job, module) farm_mirror_copies
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Only one node serves {{ $labels.module }}: the next failure ends the service"
          description: "farmctl module show {{ $labels.module }}"

      - alert: FarmFilterLost
        expr: farm_filter_sound == 0
        for: 5s
        labels:
          severity: warning
        annotations:
          summary: "The filter or guard of {{ $labels.instance }} is missing: the node accepts no clients"
          description: "farmctl events"

      - alert: FarmLeaseLapses
        expr: increase(farm_lease_lapses_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The lease of {{ $labels.instance }} expired and was renewed: its machine or network pauses for longer than the timing profile allows"
          description: "farmctl cluster status"

      # A whole lease of the profile instant is shorter than this margin.
      - alert: FarmLeaseMarginSmall
        expr: >-
          rate(farm_lease_margin_seconds_bucket{le="0.02"}[5m])
          / ignoring (le) rate(farm_lease_margin_seconds_count[5m]) > 0.01
          and max_over_time(farm_lease_left_seconds[5m]) > 0.02
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "More than 1 % of the lease renewals of {{ $labels.instance }} have less than 20 ms left"
          description: "farmctl cluster status"

      - alert: FarmResourceDown
        expr: farm_resource_state{state="down"} == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.resource }} of {{ $labels.module }} is down on {{ $labels.instance }}"
          description: "farmctl module show {{ $labels.module }}"

      # A module's first start may fail before Prometheus has read its series. Then there is no increase, so the second
      # part of the expression checks the value itself.
      - alert: FarmScriptFails
        expr: >-
          increase(farm_script_run_seconds_count{result="failed"}[10m]) > 0
          or (farm_script_run_seconds_count{result="failed"} > 0
          unless present_over_time(farm_script_run_seconds_count[1h] offset 10m))
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.script }} of {{ $labels.module }} failed on {{ $labels.instance }}"
          description: "farmctl module applog {{ $labels.module }}"

      - alert: FarmMirrorFrozen
        expr: farm_mirror_frozen == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "Writes of {{ $labels.module }} wait on {{ $labels.instance }}, which has lost its peer"
          description: "farmctl help mirror_frozen"

      - alert: FarmMirrorDegraded
        expr: farm_module_state{state="alone"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Only {{ $labels.instance }} has the latest data of {{ $labels.module }}: no failover is possible"
          description: "farmctl module show {{ $labels.module }}"

      - alert: FarmMirrorSpaceLow
        expr: farm_mirror_free_bytes / farm_mirror_size_bytes < 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The volume of {{ $labels.module }} is nearly full"
          description: "farmctl help mirror_space_low"

      - alert: FarmNotGreen
        expr: max by (job, code) (farm_conditions{level="red"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.code }}: this condition has been red for two minutes"
          description: "farmctl help {{ $labels.code }}"

      - alert: FarmChangeStuck
        expr: max by (job, module) (farm_module_changes_open) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Clients of {{ $labels.module }} have been moving to other nodes for half an hour: their old connections do not end"
          description: "farmctl cluster status"
