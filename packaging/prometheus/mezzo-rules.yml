# Alert rules for one Mezzo cluster; see docs/operate/monitoring.md. In metric names, "slave" means agent.
groups:
  - name: mezzo-workloads
    rules:
      # Only a leading scheduler has these series. The records drop its address, and keep their values while
      # no copy leads. A failover therefore neither ends nor repeats an alert.
      - record: mezzo:app_down
        expr: >-
          max without (instance, job) (mezzo_marathon_app_down)
          or (mezzo:app_down unless on () mezzo_marathon_elected == 1)
      - record: mezzo:app_image_lost
        expr: >-
          max without (instance, job) (mezzo_marathon_app_image_lost)
          or (mezzo:app_image_lost unless on () mezzo_marathon_elected == 1)
      - record: mezzo:app_instances_missing
        expr: >-
          max without (instance, job) (mezzo_marathon_app_instances_desired - mezzo_marathon_app_instances_ready)
          or (mezzo:app_instances_missing unless on () mezzo_marathon_elected == 1)
      - record: mezzo:app_problem
        expr: >-
          max without (instance, job) (mezzo_marathon_problem)
          or (mezzo:app_problem unless on () mezzo_marathon_elected == 1)
      - record: mezzo:app_volume
        expr: >-
          max without (instance, job) (mezzo_marathon_app_volume)
          or (mezzo:app_volume unless on () mezzo_marathon_elected == 1)
      - record: mezzo:backup_failing
        expr: >-
          max without (instance, job) (mezzo_marathon_backup_failing)
          or (mezzo:backup_failing unless on () mezzo_marathon_elected == 1)
      - record: mezzo:backup_success_timestamp_seconds
        expr: >-
          max without (instance, job) (mezzo_marathon_backup_success_timestamp_seconds)
          or (mezzo:backup_success_timestamp_seconds unless on () mezzo_marathon_elected == 1)
      - record: mezzo:service_problem
        expr: >-
          max without (instance, job) (mezzo_services_problem)
          or (mezzo:service_problem unless on () mezzo_services_elected == 1)
      - record: mezzo:volume_capacity_bytes
        expr: >-
          max without (instance, job) (mezzo_marathon_volume_capacity_bytes)
          or (mezzo:volume_capacity_bytes unless on () mezzo_marathon_elected == 1)
      - record: mezzo:volume_used:ratio
        # A project's volume is full at the size that it can reach, not at its current size.
        expr: >-
          mezzo_volume_used_bytes / on (role, volume) group_left (project) mezzo:volume_capacity_bytes
          or on (role, volume) mezzo_volume_used_bytes / mezzo_volume_size_bytes

      - alert: MezzoAppDown
        expr: mezzo:app_down == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The app {{ $labels.app }} has no ready instance. Run: mezzo app explain {{ $labels.app }}"
      - alert: MezzoAppDegraded
        expr: mezzo:app_instances_missing > 0 unless mezzo:app_down == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The app {{ $labels.app }} lacks ready instances. Run: mezzo app explain {{ $labels.app }}"
      - alert: MezzoAppCrashLoop
        expr: mezzo:app_problem{kind="crash_loop"} unless on (app) ALERTS{alertname="MezzoAppDown", alertstate="firing"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The app {{ $labels.app }} keeps crashing. Run: mezzo app logs {{ $labels.app }} --failed"
      - alert: MezzoRouteErrors
        expr: >-
          (sum without (instance, job) (increase(mezzo_marathon_route_errors_total[5m])) >= 5)
          / sum without (instance, job) (increase(mezzo_marathon_route_requests_total[5m])) > 0.05
        for: 1m
        labels: {severity: page}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of the requests to {{ $labels.route }} fail.
            Run: mezzo app logs {{ $labels.app }}
      - alert: MezzoReleaseFailed
        expr: mezzo:app_problem{kind="release_failed"}
        labels: {severity: warning}
        annotations:
          summary: "A release of {{ $labels.app }} failed. Run: mezzo events {{ $labels.app }}"
      - alert: MezzoJobFailed
        expr: mezzo:app_problem{kind="job_failed"}
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.app }} failed. Run: mezzo job logs {{ $labels.app }}"
      - alert: MezzoJobMissed
        expr: mezzo:app_problem{kind="job_missed"}
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.app }} did not run on time. Run: mezzo events {{ $labels.app }}"
      - alert: MezzoBackupFailing
        # The value is the age of the last good backup, or 0 without a backup.
        expr: >-
          (time() - mezzo:backup_success_timestamp_seconds and mezzo:backup_failing == 1)
          or (mezzo:backup_failing == 1) * 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The backup of {{ $labels.volumes }} of {{ $labels.owner }} failed or is overdue.
            {{ if $value }}The last good backup is {{ $value | humanizeDuration }} old{{ else }}No backup exists{{ end }}.
            Run: mezzo status
      - alert: MezzoImageLost
        expr: mezzo:app_image_lost == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No agent has the image of {{ $labels.app }}, so new instances may not start. Run: mezzo status"
      - alert: MezzoImagesDegraded
        # The window bridges a failover.
        expr: max(last_over_time(mezzo_marathon_images_degraded[1m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Built images have too few copies. Run: mezzo status"
      - alert: MezzoVolumeCannotGrow
        # The window bridges the time in which a new leader has not read the disks yet.
        expr: max without (instance, job) (last_over_time(mezzo_marathon_volume_growth_refused[2m])) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A volume of {{ $labels.project }} has little room left to grow. Run: mezzo status"
      - alert: MezzoVolumeFull
        # The threshold is that of `mezzo status`. The role of a service's volume contains the service's name.
        expr: >-
          (mezzo:volume_used:ratio * on (role, volume) group_left (app) mezzo:app_volume
          or on (role, volume) mezzo:volume_used:ratio) > 0.85
        for: 1m
        labels: {severity: page}
        annotations:
          summary: >-
            A volume of {{ or $labels.app $labels.project $labels.role }} is {{ $value | humanizePercentage }} full.
            Run: mezzo status
      - alert: MezzoServiceDown
        expr: max without (kind) (mezzo:service_problem{kind=~"down|crash_loop"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Nodes of the service {{ $labels.service }} are down. Run: mezzo service explain {{ $labels.service }}"
      - alert: MezzoServicePlanFailed
        expr: max without (kind) (mezzo:service_problem{kind=~"plan_failed|plan_missed"}) == 1
        labels: {severity: warning}
        annotations:
          summary: >-
            A backup or other plan of the service {{ $labels.service }} failed or is overdue.
            Run: mezzo service explain {{ $labels.service }}

  - name: mezzo-routers
    rules:
      - alert: MezzoRouteRenewalFailed
        expr: sum(mezzo_marathon_certificates_renewal_failed) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of a route could not be renewed. Run: mezzo routes"
      - alert: MezzoRouteCertificateExpiring
        expr: sum(mezzo_marathon_certificates_expiring + mezzo_marathon_certificates_expired) > 0
        labels: {severity: page}
        annotations:
          summary: "The certificate of a route expires soon or has expired. Run: mezzo routes"
      - alert: MezzoRouteCertificateMissing
        expr: sum(mezzo_marathon_certificates_missing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "An HTTPS route has no certificate. Run: mezzo routes"
      - alert: MezzoRouterDown
        expr: max by (router) (mezzo_marathon_router_connected) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The router {{ $labels.router }} has stopped reporting. Run: mezzo routes"
      - alert: MezzoRouterOverloaded
        expr: max by (router) (max_over_time(mezzo_marathon_router_overloads[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The router {{ $labels.router }} refuses or evicts clients. Run: mezzo routes"
      - alert: MezzoRouterPathBroken
        expr: max by (router) (mezzo_marathon_router_broken_paths) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The router {{ $labels.router }} cannot connect to ready instances. Run: mezzo status"

  - name: mezzo-cluster
    rules:
      - alert: MezzoNoLeader
        expr: sum(mezzo_master_elected) != 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "The cluster has no leader. Start the missing masters."
      - alert: MezzoClusterUnreachable
        expr: absent(mezzo_master_elected)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Prometheus can scrape no master. The masters are down, or its login has ended. Run: mezzo logins ls"
      - alert: MezzoNoScheduler
        expr: >-
          count by (job) (up{job=~"mezzo-apps|mezzo-services"})
          unless on (job) (mezzo_marathon_elected == 1 or mezzo_services_elected == 1)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "No copy of {{ $labels.job }} leads, so failed tasks are not replaced. Run: mezzo status"
      - alert: MezzoMasterDown
        expr: up{job="mezzo-master"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The master {{ $labels.instance }} is down. Run: mezzo masters"
      - alert: MezzoMastersBackupOverdue
        # The window bridges a failover of the app scheduler.
        expr: min(last_over_time(mezzo_marathon_masters_backup_overdue[5m])) == 1
        labels: {severity: warning}
        annotations:
          summary: "The backup of the masters' state is overdue. Run: mezzo status"
      - alert: MezzoTargetDown
        expr: up{job=~"mezzo-(agent|apps|services|routers)"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.job }} at {{ $labels.instance }}. Run: mezzo status"
      - alert: MezzoAgentSuspect
        expr: sum(increase(mezzo_master_slave_suspicions_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "An agent stopped answering. Run: mezzo agents"
      - alert: MezzoAgentDown
        expr: sum(mezzo_master_slaves_disconnected + mezzo_master_slaves_unreachable) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Agents are disconnected. Run: mezzo agents"
      - alert: MezzoAgentProblem
        expr: sum(mezzo_master_slaves_with_problems) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An agent has a broken network, a nearly full disk or unprotected ports. Run: mezzo status"
      - alert: MezzoTunnelBroken
        expr: sum(mezzo_master_network_broken_paths) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Tasks cannot reach the tasks of another machine. Run: mezzo status"
      - alert: MezzoDiskFull
        expr: mezzo_master_store_refusing == 1 or mezzo_slave_store_refusing == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} rejects new tasks because its disk is full. Run: mezzo status"
      - alert: MezzoCertificateExpiring
        expr: mezzo_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within a week. Run there: mezzo doctor"
      - alert: MezzoSecretsKeyWrong
        expr: mezzo_master_secrets_key_wrong == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot decrypt the stored secrets. Run: mezzo status"
