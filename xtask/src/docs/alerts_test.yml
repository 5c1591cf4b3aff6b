# Unit tests of the rules in packaging/prometheus, for `promtool test rules`. Each series has one value per minute.
rule_files: [mezzo-rules.yml]
evaluation_interval: 1m
tests:
  - name: MezzoAppDown ignores a restart, lasts through a failover, and ends with the app
    interval: 1m
    input_series:
      - series: mezzo_marathon_elected{instance="a"}
        values: 1+0x4 stale
      - series: mezzo_marathon_elected{instance="b"}
        values: 0+0x6 1+0x5
      - series: mezzo_marathon_app_down{instance="a",app="/db"}
        values: 1 0 1 1 1 stale
      - series: mezzo_marathon_app_down{instance="b",app="/db"}
        values: _x7 1 stale
    alert_rule_test:
      - {alertname: MezzoAppDown, eval_time: 2m, exp_alerts: []}
      - alertname: MezzoAppDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {app: /db, severity: page}
            exp_annotations: {summary: "The app /db has no ready instance. Run: mezzo app explain /db"}
      - alertname: MezzoAppDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {app: /db, severity: page}
            exp_annotations: {summary: "The app /db has no ready instance. Run: mezzo app explain /db"}
      - {alertname: MezzoAppDown, eval_time: 8m, exp_alerts: []}

  - name: An app that is down is neither degraded nor crashing
    interval: 1m
    input_series:
      - series: mezzo_marathon_app_down{app="/db"}
        values: 1+0x15
      - series: mezzo_marathon_app_instances_desired{app="/db"}
        values: 2+0x15
      - series: mezzo_marathon_app_instances_ready{app="/db"}
        values: 0+0x15
      - series: mezzo_marathon_problem{app="/db",kind="crash_loop"}
        values: 3+0x15
      - series: mezzo_marathon_app_down{app="/web"}
        values: 0+0x15
      - series: mezzo_marathon_app_instances_desired{app="/web"}
        values: 2+0x15
      - series: mezzo_marathon_app_instances_ready{app="/web"}
        values: 1+0x15
      - series: mezzo_marathon_problem{app="/web",kind="crash_loop"}
        values: 3+0x15
    alert_rule_test:
      - alertname: MezzoAppDegraded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {app: /web, severity: warning}
            exp_annotations: {summary: "The app /web lacks ready instances. Run: mezzo app explain /web"}
      - alertname: MezzoAppCrashLoop
        eval_time: 2m
        exp_alerts:
          - exp_labels: {app: /web, kind: crash_loop, severity: warning}
            exp_annotations: {summary: "The app /web keeps crashing. Run: mezzo app logs /web --failed"}

  - name: MezzoRouteErrors ignores a small share and a single error
    interval: 1m
    input_series:
      - series: mezzo_marathon_route_requests_total{app="/web",route="broken"}
        values: 0+10x5
      - series: mezzo_marathon_route_errors_total{app="/web",route="broken"}
        values: 0+5x5
      - series: mezzo_marathon_route_requests_total{app="/web",route="busy"}
        values: 0+1000x5
      - series: mezzo_marathon_route_errors_total{app="/web",route="busy"}
        values: 0+10x5
      - series: mezzo_marathon_route_requests_total{app="/web",route="quiet"}
        values: 0 0 1+0x3
      - series: mezzo_marathon_route_errors_total{app="/web",route="quiet"}
        values: 0 0 1+0x3
    alert_rule_test:
      - alertname: MezzoRouteErrors
        eval_time: 5m
        exp_alerts:
          - exp_labels: {app: /web, route: broken, severity: page}
            exp_annotations: {summary: "50% of the requests to broken fail. Run: mezzo app logs /web"}

  - name: The journal's problems name their subjects
    interval: 1m
    input_series:
      - series: mezzo_marathon_problem{app="/web",kind="release_failed"}
        values: 1 1
      - series: mezzo_marathon_problem{app="/dump",kind="job_missed"}
        values: 1 2
      - series: mezzo_services_problem{service="db",kind="down"}
        values: 1 1
      - series: mezzo_services_problem{service="db",kind="plan_failed"}
        values: 0 1
    alert_rule_test:
      - alertname: MezzoReleaseFailed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {app: /web, kind: release_failed, severity: warning}
            exp_annotations: {summary: "A release of /web failed. Run: mezzo events /web"}
      - alertname: MezzoJobMissed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {app: /dump, kind: job_missed, severity: warning}
            exp_annotations: {summary: "The job /dump did not run on time. Run: mezzo events /dump"}
      - alertname: MezzoServiceDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: {service: db, severity: page}
            exp_annotations: {summary: "Nodes of the service db are down. Run: mezzo service explain db"}
      - {alertname: MezzoServicePlanFailed, eval_time: 0m, exp_alerts: []}
      - alertname: MezzoServicePlanFailed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {service: db, severity: warning}
            exp_annotations: {summary: "A backup or other plan of the service db failed or is overdue. Run: mezzo service explain db"}

  - name: MezzoVolumeFull names the app, or else the role
    interval: 1m
    input_series:
      - series: mezzo_marathon_app_volume{app="/db",role="shop",volume="v"}
        values: 1+0x2
      - series: mezzo_volume_size_bytes{role="shop",volume="v"}
        values: 100+0x2
      - series: mezzo_volume_used_bytes{role="shop",volume="v"}
        values: 85 90 90
      - series: mezzo_volume_size_bytes{role="services/kafka",volume="v"}
        values: 100+0x2
      - series: mezzo_volume_used_bytes{role="services/kafka",volume="v"}
        values: 85 90 90
    alert_rule_test:
      - {alertname: MezzoVolumeFull, eval_time: 1m, exp_alerts: []}
      - alertname: MezzoVolumeFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {app: /db, role: shop, volume: v, severity: page}
            exp_annotations: {summary: "A volume of /db is 90% full. Run: mezzo status"}
          - exp_labels: {role: services/kafka, volume: v, severity: page}
            exp_annotations: {summary: "A volume of services/kafka is 90% full. Run: mezzo status"}

  - name: A growing volume is quiet, then MezzoVolumeCannotGrow fires, and then MezzoVolumeFull
    interval: 1m
    input_series:
      - series: mezzo_marathon_volume_capacity_bytes{project="/shop",role="shop",volume="v"}
        values: 1000+0x5
      - series: mezzo_marathon_volume_growth_refused{project="/shop",role="shop",volume="v"}
        values: 0 0 1 1 1 1
      - series: mezzo_volume_size_bytes{role="shop",volume="v"}
        values: 100 300 600 1000 1000 1000
      - series: mezzo_volume_used_bytes{role="shop",volume="v"}
        values: 200 400 700 700 900 900
    alert_rule_test:
      - {alertname: MezzoVolumeFull, eval_time: 2m, exp_alerts: []}
      - {alertname: MezzoVolumeCannotGrow, eval_time: 2m, exp_alerts: []}
      - alertname: MezzoVolumeCannotGrow
        eval_time: 3m
        exp_alerts:
          - exp_labels: {project: /shop, role: shop, volume: v, severity: warning}
            exp_annotations: {summary: "A volume of /shop has little room left to grow. Run: mezzo status"}
      - alertname: MezzoVolumeFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {project: /shop, role: shop, volume: v, severity: page}
            exp_annotations: {summary: "A volume of /shop is 90% full. Run: mezzo status"}

  - name: MezzoBackupFailing gives the age, lasts through a failover, and ends with a good backup
    interval: 1m
    input_series:
      - series: mezzo_marathon_elected{instance="a"}
        values: 1+0x2 stale
      - series: mezzo_marathon_elected{instance="b"}
        values: 0+0x4 1
      - series: mezzo_marathon_backup_failing{instance="a",owner="/shop",volumes="data"}
        values: 0 1 1 stale
      - series: mezzo_marathon_backup_success_timestamp_seconds{instance="a",owner="/shop",volumes="data"}
        values: 30+0x2 stale
      - series: mezzo_marathon_backup_failing{instance="a",owner="/db",volumes="data[0]"}
        values: 1+0x2 stale
      - series: mezzo_marathon_backup_failing{instance="b",owner="/shop",volumes="data"}
        values: _x5 0
    alert_rule_test:
      - alertname: MezzoBackupFailing
        eval_time: 4m
        exp_alerts:
          - exp_labels: {owner: /shop, volumes: data, severity: warning}
            exp_annotations: {summary: "The backup of data of /shop failed or is overdue. The last good backup is 3m 30s old. Run: mezzo status"}
          - exp_labels: {owner: /db, volumes: "data[0]", severity: warning}
            exp_annotations: {summary: "The backup of data[0] of /db failed or is overdue. No backup exists. Run: mezzo status"}
      - {alertname: MezzoBackupFailing, eval_time: 5m, exp_alerts: []}

  - name: MezzoImageLost lasts through a failover, and ends with a new build
    interval: 1m
    input_series:
      - series: mezzo_marathon_elected{instance="a"}
        values: 1+0x3 stale
      - series: mezzo_marathon_elected{instance="b"}
        values: 0+0x5 1+0x2
      - series: mezzo_marathon_app_image_lost{instance="a",app="/shop/web",role="shop"}
        values: 1+0x3 stale
      - series: mezzo_marathon_app_image_lost{instance="b",app="/shop/web",role="shop"}
        values: _x6 1 stale
    alert_rule_test:
      - {alertname: MezzoImageLost, eval_time: 4m, exp_alerts: []}
      - alertname: MezzoImageLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {app: /shop/web, role: shop, severity: warning}
            exp_annotations: {summary: "No agent has the image of /shop/web, so new instances may not start. Run: mezzo status"}
      - {alertname: MezzoImageLost, eval_time: 7m, exp_alerts: []}

  - name: MezzoImagesDegraded waits for the replacement of copies
    interval: 1m
    input_series:
      - series: mezzo_marathon_images_degraded{instance="a"}
        values: 2+0x30 0+0x2
    alert_rule_test:
      - {alertname: MezzoImagesDegraded, eval_time: 29m, exp_alerts: []}
      - alertname: MezzoImagesDegraded
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Built images have too few copies. Run: mezzo status"}
      - {alertname: MezzoImagesDegraded, eval_time: 33m, exp_alerts: []}

  - name: MezzoNoScheduler fires only for a scheduler without a leader
    interval: 1m
    input_series:
      - series: up{job="mezzo-apps"}
        values: 0 0
      - series: up{job="mezzo-services"}
        values: 1 1
      - series: mezzo_services_elected{job="mezzo-services"}
        values: 1 1
    alert_rule_test:
      - alertname: MezzoNoScheduler
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: mezzo-apps, severity: page}
            exp_annotations: {summary: "No copy of mezzo-apps leads, so failed tasks are not replaced. Run: mezzo status"}

  - name: MezzoMastersBackupOverdue lasts through a failover, and ends with a good backup
    interval: 1m
    input_series:
      - series: mezzo_marathon_masters_backup_overdue{instance="a"}
        values: 0 1 stale
      - series: mezzo_marathon_masters_backup_overdue{instance="b"}
        values: _x4 0
    alert_rule_test:
      - {alertname: MezzoMastersBackupOverdue, eval_time: 0m, exp_alerts: []}
      - alertname: MezzoMastersBackupOverdue
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The backup of the masters' state is overdue. Run: mezzo status"}
      - {alertname: MezzoMastersBackupOverdue, eval_time: 4m, exp_alerts: []}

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
          - exp_labels: {severity: page}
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
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "An agent stopped answering. Run: mezzo agents"}

  - name: MezzoRouterOverloaded ignores a burst, and ends after the overload
    interval: 10s
    input_series:
      - series: mezzo_marathon_router_overloads{router="burst"}
        values: 0+0x17 1 0+0x30
      - series: mezzo_marathon_router_overloads{router="flood"}
        values: 1+0x24 0+0x24
    alert_rule_test:
      - alertname: MezzoRouterOverloaded
        eval_time: 3m
        exp_alerts:
          - exp_labels: {router: flood, severity: warning}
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
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The certificate of a route could not be renewed. Run: mezzo routes"}
