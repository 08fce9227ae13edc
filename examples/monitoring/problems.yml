# The list of `rswarm status` as alerts, in place of alerts.yml. The leader applies the thresholds and the waiting times.
groups:
  - name: rswarm-problems
    rules:
      # The range keeps an alert firing during an election.
      - alert: Problem
        expr: max by (severity, kind, subject, stack) (max_over_time(rswarm_problem_open[1m])) == 1
        annotations:
          summary: "{{ $labels.subject }} has the problem {{ $labels.kind }}"
          description: "Run: rswarm status"
      - alert: NoListOfProblems
        expr: absent(rswarm_problems)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, or Prometheus does not reach it"
          description: "Run on a manager: rswarm status"
