# promtool test rules alerts-test.yml
rule_files: [alerts.yml]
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
