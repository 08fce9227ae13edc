# Alerts for one cluster, which Prometheus scrapes as the job "rswarm". Test them: promtool test rules alerts-test.yml
groups:
  - name: rswarm-services
    rules:
      # Every manager reports every service. A manager that is cut off reports an old state, so only the leader counts.
      - record: service:rswarm_tasks_wanted:leader
        expr: max by (service, stack) (rswarm_service_tasks_wanted and on (job, instance) rswarm_manager_leader == 1)
      - record: service:rswarm_tasks_running:leader
        expr: max by (service, stack) (rswarm_service_tasks_running and on (job, instance) rswarm_manager_leader == 1)
      - record: service:rswarm_rollout_state:leader
        expr: max by (service, stack, state) (rswarm_service_rollout_state and on (job, instance) rswarm_manager_leader == 1)
      - alert: ServiceDown
        expr: service:rswarm_tasks_running:leader == 0 and service:rswarm_tasks_wanted:leader > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.service }} is down"
          description: "No task is ready. Run: rswarm service why {{ $labels.service }}"
      - alert: ServiceLacksTasks
        expr: (service:rswarm_tasks_running:leader > 0) < service:rswarm_tasks_wanted:leader
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service }} lacks tasks"
          description: "Fewer tasks are ready than wanted. Run: rswarm service why {{ $labels.service }}"
      - alert: ServiceRestartsOften
        expr: max by (service, stack) (increase(rswarm_service_restarts_total[15m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service }} restarts often"
          description: "Its tasks end again and again. Run: rswarm service ps {{ $labels.service }}"
      - alert: RolloutPaused
        expr: service:rswarm_rollout_state:leader{state=~"paused|rollback_paused"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The rollout of {{ $labels.service }} is paused"
          description: "Run: rswarm service ps {{ $labels.service }}"
      - alert: TaskNearMemoryLimit
        expr: rswarm_service_memory_bytes / rswarm_service_memory_limit_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A task of {{ $labels.service }} is near its memory limit"
          description: "The kernel kills {{ $labels.task }} at the limit. Raise it with --limit-memory."
  - name: rswarm-routes
    rules:
      - record: route:rswarm_requests:rate5m
        expr: sum by (route) (rate(rswarm_route_requests_total[5m]))
      # A few errors of a route that is hardly used are no alert.
      - alert: RouteFailsRequests
        expr: >-
          sum by (route) (rate(rswarm_route_errors_total[5m])) / route:rswarm_requests:rate5m > 0.05
          and route:rswarm_requests:rate5m > 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the requests of {{ $labels.route }} fail"
          description: "Run: rswarm route logs {{ $labels.route }}"
      - alert: ProxyDown
        expr: rswarm_proxy_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The node at {{ $labels.instance }} serves no routes"
          description: "Run on that host: rswarm doctor"
      # Use a shorter time if your authority issues certificates for less than 30 days.
      - alert: CertificateEndsSoon
        expr: min by (host) (rswarm_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.host }} ends within 7 days"
          description: "Run: rswarm route check {{ $labels.host }}"
      - alert: CertificateNotIssued
        expr: max by (host) (rswarm_certificate_failures) >= 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The authority issues no certificate for {{ $labels.host }}"
          description: "Run: rswarm route check {{ $labels.host }}"
  - name: rswarm-volumes
    rules:
      - alert: VolumeUnavailable
        expr: max by (volume, stack) (rswarm_volume_blocked and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No task can use volume {{ $labels.volume }}"
          description: "Run: rswarm volume inspect --cluster {{ $labels.volume }}"
      - alert: VolumeStandbyLate
        expr: max by (volume, stack) (rswarm_volume_standbys_late and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} lacks a current standby"
          description: "Run: rswarm volume inspect --cluster {{ $labels.volume }}"
      - alert: VolumeBackupFailed
        expr: max by (volume, stack) (rswarm_volume_backup_failed and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.volume }} has failed"
          description: "Run: rswarm volume inspect --cluster {{ $labels.volume }}"
      - alert: VolumeBackupNotProven
        expr: max by (volume, stack) (rswarm_volume_backup_verify_failed and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The newest backup of {{ $labels.volume }} could not be read back"
          description: "Run: rswarm volume verify --backup {{ $labels.volume }}"
      - alert: VolumeStandbyDamaged
        expr: >-
          time() - max by (volume, stack, node)
          (rswarm_volume_standby_damaged_timestamp_seconds and on (job, instance) rswarm_manager_leader == 1) < 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A check found damage in the standby of {{ $labels.volume }} on {{ $labels.node }}"
          description: "Check the disk of that node, and run: rswarm volume verify {{ $labels.volume }}"
      # Use a longer time if your schedules are not daily.
      - alert: VolumeBackupOld
        expr: >-
          max by (volume, stack) (rswarm_volume_backup_age_seconds and on (job, instance) rswarm_manager_leader == 1) > 2 * 86400
          and on (volume) rswarm_volume_next_backup_timestamp_seconds > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The newest backup of {{ $labels.volume }} is older than 2 days"
          description: "Run: rswarm volume backup {{ $labels.volume }}"
      - alert: VolumeNearItsSize
        expr: >-
          max by (volume, stack) (rswarm_volume_used_bytes and on (job, instance) rswarm_manager_leader == 1)
          / (max by (volume, stack) (rswarm_volume_size_bytes and on (job, instance) rswarm_manager_leader == 1) > 0) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} is near its size"
          description: "Its tasks stop at the limit. Raise its size, or delete files."
      - alert: VolumeHasDivergedCopy
        expr: max by (volume, stack) (rswarm_volume_diverged_copies and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A copy of {{ $labels.volume }} may have writes that its node lacks"
          description: "Run: rswarm volume history {{ $labels.volume }}"
  - name: rswarm-cluster
    rules:
      - alert: NoLeader
        expr: absent(rswarm_manager_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader"
          description: "Tasks continue, but nothing replaces lost ones. Start the missing managers."
      - alert: NodeDown
        expr: max(rswarm_manager_nodes{state=~"down|disconnected"} and on (job, instance) rswarm_manager_leader == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of the cluster are down or disconnected"
          description: "Run: rswarm node ls"
      - alert: DaemonUnreachable
        expr: up{job="rswarm"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The daemon at {{ $labels.instance }} does not answer"
          description: "Run on that host: systemctl status rswarm"
