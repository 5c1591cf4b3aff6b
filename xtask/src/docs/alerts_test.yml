# Unit tests of the rules in docs/operations/alerts.md, for `promtool test rules`. Each series has one value per minute.
rule_files: [mezzo-rules.yml]
evaluation_interval: 1m
tests:
  - name: MezzoTaskFailed fires for five minutes after the counter rises
    interval: 1m
    input_series:
      - series: mezzo_master_tasks_failed_total{instance="a"}
        values: 0+0x9 1+0x10
    alert_rule_test:
      - {alertname: MezzoTaskFailed, eval_time: 9m, exp_alerts: []}
      - alertname: MezzoTaskFailed
        eval_time: 10m
        exp_alerts:
          - exp_annotations: {summary: "A task failed. Run: mezzo ps --all"}
      - {alertname: MezzoTaskFailed, eval_time: 16m, exp_alerts: []}

  - name: MezzoTaskFailed does not fire when the counter restarts or the leader changes
    interval: 1m
    input_series:
      - series: mezzo_master_tasks_failed_total{instance="a"}
        values: 3+0x4 0+0x4 stale
      - series: mezzo_master_tasks_failed_total{instance="b"}
        values: _x10 0+0x4
    alert_rule_test:
      - {alertname: MezzoTaskFailed, eval_time: 6m, exp_alerts: []}
      - {alertname: MezzoTaskFailed, eval_time: 12m, exp_alerts: []}

  - name: MezzoTunnelBroken fires only for a fault that lasts
    interval: 1m
    input_series:
      - series: mezzo_master_network_broken_paths{instance="a"}
        values: 0 1 0 2 2
    alert_rule_test:
      - {alertname: MezzoTunnelBroken, eval_time: 1m, exp_alerts: []}
      - alertname: MezzoTunnelBroken
        eval_time: 4m
        exp_alerts:
          - exp_labels: {instance: a, severity: page}
            exp_annotations: {summary: "Tasks cannot reach the tasks of another machine. Run: mezzo status"}

  - name: MezzoAgentSuspect fires even if the suspicion ends between two scrapes
    interval: 1m
    input_series:
      - series: mezzo_master_slave_suspicions_total{instance="a"}
        values: 0+0x9 1+0x10
    alert_rule_test:
      - {alertname: MezzoAgentSuspect, eval_time: 9m, exp_alerts: []}
      - alertname: MezzoAgentSuspect
        eval_time: 10m
        exp_alerts:
          - exp_annotations: {summary: "An agent stopped answering. Run: mezzo agents"}

  - name: MezzoRouterOverloaded ignores a burst, and ends after the overload
    interval: 10s
    input_series:
      - series: mezzo_router_overloads{instance="burst"}
        values: 0+0x17 1 0+0x30
      - series: mezzo_router_overloads{instance="flood"}
        values: 1+0x24 0+0x24
    alert_rule_test:
      - alertname: MezzoRouterOverloaded
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: flood}
            exp_annotations: {summary: "The router flood refuses or evicts clients. Run: mezzo routes"}
      - {alertname: MezzoRouterOverloaded, eval_time: 6m, exp_alerts: []}

  - name: MezzoRouteRenewalFailed fires even if the leading scheduler changes
    interval: 1m
    input_series:
      - series: mezzo_marathon_certificates_renewal_failed{instance="a"}
        values: 1+0x19 0+0x20
      - series: mezzo_marathon_certificates_renewal_failed{instance="b"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - {alertname: MezzoRouteRenewalFailed, eval_time: 29m, exp_alerts: []}
      - alertname: MezzoRouteRenewalFailed
        eval_time: 31m
        exp_alerts:
          - exp_annotations: {summary: "The certificate of a route could not be renewed. Run: mezzo routes"}
