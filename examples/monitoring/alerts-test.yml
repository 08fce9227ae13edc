# promtool test rules alerts-test.yml
rule_files: [alerts.yml, problems.yml]
evaluation_interval: 1m
tests:
  - name: a service is down if the leader wants tasks and has none
    interval: 1m
    input_series:
      - {series: 'rswarm_manager_leader{job="rswarm", instance="h1"}', values: 1x5}
      - {series: 'rswarm_manager_leader{job="rswarm", instance="h2"}', values: 0x5}
      - {series: 'rswarm_service_tasks_wanted{job="rswarm", instance="h1", service="shop"}', values: 2x5}
      - {series: 'rswarm_service_tasks_running{job="rswarm", instance="h1", service="shop"}', values: 2 0x4}
      - {series: 'rswarm_service_tasks_wanted{job="rswarm", instance="h1", service="scaled-to-zero"}', values: 0x5}
      - {series: 'rswarm_service_tasks_running{job="rswarm", instance="h1", service="scaled-to-zero"}', values: 0x5}
      # This manager is cut off, and reports an old state.
      - {series: 'rswarm_service_tasks_wanted{job="rswarm", instance="h2", service="shop"}', values: 2x5}
      - {series: 'rswarm_service_tasks_running{job="rswarm", instance="h2", service="shop"}', values: 2x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: ServiceDown, exp_alerts: []}
      - eval_time: 3m
        alertname: ServiceDown
        exp_alerts:
          - exp_labels: {service: shop, severity: critical}
            exp_annotations:
              summary: Service shop is down
              description: "No task is ready. Run: rswarm service why shop"
      - {eval_time: 3m, alertname: NoLeader, exp_alerts: []}
  - name: the errors of all nodes count together, and a quiet route is left alone
    interval: 1m
    input_series:
      - {series: 'rswarm_route_requests_total{instance="h1", route="shop.test", class="2xx"}', values: 0+540x12}
      - {series: 'rswarm_route_requests_total{instance="h2", route="shop.test", class="5xx"}', values: 0+60x12}
      - {series: 'rswarm_route_errors_total{instance="h2", route="shop.test"}', values: 0+60x12}
      - {series: 'rswarm_route_requests_total{instance="h1", route="good.test", class="2xx"}', values: 0+594x12}
      - {series: 'rswarm_route_requests_total{instance="h2", route="good.test", class="5xx"}', values: 0+6x12}
      - {series: 'rswarm_route_errors_total{instance="h2", route="good.test"}', values: 0+6x12}
      - {series: 'rswarm_route_requests_total{instance="h1", route="quiet.test", class="5xx"}', values: 0+1x12}
      - {series: 'rswarm_route_errors_total{instance="h1", route="quiet.test"}', values: 0+1x12}
    alert_rule_test:
      - eval_time: 12m
        alertname: RouteFailsRequests
        exp_alerts:
          - exp_labels: {route: shop.test, severity: critical}
            exp_annotations:
              summary: More than 5 % of the requests of shop.test fail
              description: "Run: rswarm route logs shop.test"
  - name: a proxy that is missing for a moment is no alert
    interval: 1m
    input_series:
      - {series: 'rswarm_proxy_up{instance="h1"}', values: 1 1 1 0 1}
      - {series: 'rswarm_proxy_up{instance="h2"}', values: 1 0x3}
    alert_rule_test:
      - eval_time: 3m
        alertname: ProxyDown
        exp_alerts:
          - exp_labels: {instance: h2, severity: critical}
            exp_annotations:
              summary: The node at h2 serves no routes
              description: "Run on that host: rswarm doctor"
  - name: certificates that end soon or fail again and again
    interval: 1m
    input_series:
      # The tests begin in 1970, so these certificates have 6 and 8 days left.
      - {series: 'rswarm_certificate_expiry_timestamp_seconds{instance="h1", host="old.test"}', values: 518400x12}
      - {series: 'rswarm_certificate_expiry_timestamp_seconds{instance="h1", host="shop.test"}', values: 691200x12}
      - {series: 'rswarm_certificate_failures{instance="h1", host="new.test"}', values: 3x12}
      - {series: 'rswarm_certificate_failures{instance="h1", host="shop.test"}', values: 2x12}
    alert_rule_test:
      - eval_time: 12m
        alertname: CertificateEndsSoon
        exp_alerts:
          - exp_labels: {host: old.test, severity: critical}
            exp_annotations:
              summary: The certificate of old.test ends within 7 days
              description: "Run: rswarm route check old.test"
      - eval_time: 12m
        alertname: CertificateNotIssued
        exp_alerts:
          - exp_labels: {host: new.test, severity: warning}
            exp_annotations:
              summary: The authority issues no certificate for new.test
              description: "Run: rswarm route check new.test"
  - name: volumes that the leader reports as blocked, late, full, diverged or without a backup
    interval: 1m
    input_series:
      - {series: 'rswarm_manager_leader{job="rswarm", instance="h1"}', values: 1x12}
      - {series: 'rswarm_manager_leader{job="rswarm", instance="h2"}', values: 0x12}
      - {series: 'rswarm_volume_blocked{job="rswarm", instance="h1", volume="bad"}', values: 1x12}
      - {series: 'rswarm_volume_blocked{job="rswarm", instance="h1", volume="good"}', values: 0x12}
      - {series: 'rswarm_volume_standbys_late{job="rswarm", instance="h1", volume="bad"}', values: 1x12}
      - {series: 'rswarm_volume_standbys_late{job="rswarm", instance="h1", volume="good"}', values: 0x12}
      - {series: 'rswarm_volume_backup_failed{job="rswarm", instance="h1", volume="bad"}', values: 1x12}
      - {series: 'rswarm_volume_backup_failed{job="rswarm", instance="h1", volume="good"}', values: 0x12}
      - {series: 'rswarm_volume_backup_verify_failed{job="rswarm", instance="h1", volume="bad"}', values: 1x12}
      - {series: 'rswarm_volume_backup_verify_failed{job="rswarm", instance="h1", volume="good"}', values: 0x12}
      - {series: 'rswarm_volume_standby_damaged_timestamp_seconds{job="rswarm", instance="h1", volume="bad", node="h3"}', values: 9x12}
      - {series: 'rswarm_volume_diverged_copies{job="rswarm", instance="h1", volume="bad"}', values: 1x12}
      - {series: 'rswarm_volume_diverged_copies{job="rswarm", instance="h1", volume="good"}', values: 0x12}
      - {series: 'rswarm_volume_blocked{job="rswarm", instance="h2", volume="good"}', values: 1x12}
      - {series: 'rswarm_volume_backup_age_seconds{job="rswarm", instance="h1", volume="bad"}', values: 180000x12}
      - {series: 'rswarm_volume_next_backup_timestamp_seconds{job="rswarm", instance="h1", volume="bad"}', values: 9x12}
      - {series: 'rswarm_volume_backup_age_seconds{job="rswarm", instance="h1", volume="good"}', values: 90000x12}
      - {series: 'rswarm_volume_next_backup_timestamp_seconds{job="rswarm", instance="h1", volume="good"}', values: 9x12}
      - {series: 'rswarm_volume_backup_age_seconds{job="rswarm", instance="h1", volume="manual"}', values: 180000x12}
      - {series: 'rswarm_volume_used_bytes{job="rswarm", instance="h1", volume="bad"}', values: 95x12}
      - {series: 'rswarm_volume_size_bytes{job="rswarm", instance="h1", volume="bad"}', values: 100x12}
      - {series: 'rswarm_volume_used_bytes{job="rswarm", instance="h1", volume="good"}', values: 85x12}
      - {series: 'rswarm_volume_size_bytes{job="rswarm", instance="h1", volume="good"}', values: 100x12}
      - {series: 'rswarm_volume_used_bytes{job="rswarm", instance="h1", volume="unlimited"}', values: 95x12}
      - {series: 'rswarm_volume_size_bytes{job="rswarm", instance="h1", volume="unlimited"}', values: 0x12}
    alert_rule_test:
      - eval_time: 12m
        alertname: VolumeUnavailable
        exp_alerts:
          - exp_labels: {volume: bad, severity: critical}
            exp_annotations:
              summary: No task can use volume bad
              description: "Run: rswarm volume inspect --cluster bad"
      - eval_time: 12m
        alertname: VolumeStandbyLate
        exp_alerts:
          - exp_labels: {volume: bad, severity: warning}
            exp_annotations:
              summary: Volume bad lacks a current standby
              description: "Run: rswarm volume inspect --cluster bad"
      - eval_time: 12m
        alertname: VolumeBackupFailed
        exp_alerts:
          - exp_labels: {volume: bad, severity: warning}
            exp_annotations:
              summary: The last backup of bad has failed
              description: "Run: rswarm volume inspect --cluster bad"
      - eval_time: 12m
        alertname: VolumeBackupNotProven
        exp_alerts:
          - exp_labels: {volume: bad, severity: critical}
            exp_annotations:
              summary: The newest backup of bad could not be read back
              description: "Run: rswarm volume verify --backup bad"
      - eval_time: 12m
        alertname: VolumeStandbyDamaged
        exp_alerts:
          - exp_labels: {volume: bad, node: h3, severity: warning}
            exp_annotations:
              summary: A check found damage in the standby of bad on h3
              description: "Check the disk of that node, and run: rswarm volume verify bad"
      - eval_time: 12m
        alertname: VolumeBackupOld
        exp_alerts:
          - exp_labels: {volume: bad, severity: critical}
            exp_annotations:
              summary: The newest backup of bad is older than 2 days
              description: "Run: rswarm volume backup bad"
      - eval_time: 12m
        alertname: VolumeNearItsSize
        exp_alerts:
          - exp_labels: {volume: bad, severity: warning}
            exp_annotations:
              summary: Volume bad is near its size
              description: "Its tasks stop at the limit. Raise its size, or delete files."
      - eval_time: 12m
        alertname: VolumeHasDivergedCopy
        exp_alerts:
          - exp_labels: {volume: bad, severity: warning}
            exp_annotations:
              summary: A copy of bad may have writes that its node lacks
              description: "Run: rswarm volume history bad"
  - name: an open problem is one alert with any leader, and a missing list is another
    interval: 1m
    input_series:
      - {series: 'rswarm_problems{instance="h1", severity="warning"}', values: 1 1 1 1 stale}
      - {series: 'rswarm_problem_open{instance="h1", severity="warning", kind="node_down", subject="h3"}', values: 0 0 1 stale}
      - {series: 'rswarm_problem_open{instance="h2", severity="warning", kind="node_down", subject="h3"}', values: _ _ _ 1 stale}
    alert_rule_test:
      - {eval_time: 1m, alertname: Problem, exp_alerts: []}
      - eval_time: 3m
        alertname: Problem
        exp_alerts:
          - exp_labels: {severity: warning, kind: node_down, subject: h3}
            exp_annotations: {summary: h3 has the problem node_down, description: "Run: rswarm status"}
      - {eval_time: 3m, alertname: NoListOfProblems, exp_alerts: []}
      - eval_time: 6m
        alertname: NoListOfProblems
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "The cluster has no leader, or Prometheus does not reach it"
              description: "Run on a manager: rswarm status"
