# promtool test rules deploy/monitoring/alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="crdtkv", instance="eu-1:7480", dc="eu"}', values: "1 1 0x9" }
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="ok"}', values: "0+90x20" }
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="unavailable"}', values: "0+10x20" }
      - { series: 'crdtkv_lag_seconds{dc="eu", datacenter="us", instance="eu-1:7480"}', values: "0+60x20" }
      - { series: 'crdtkv_incarnations_renewed_total{instance="eu-2:7480"}', values: "0x10 1x10" }
    alert_rule_test:
      - { eval_time: 1m, alertname: CrdtkvNodeDown, exp_alerts: [] }
      - eval_time: 6m
        alertname: CrdtkvNodeDown
        exp_alerts:
          - exp_labels: { severity: critical, job: crdtkv, instance: "eu-1:7480", dc: eu }
            exp_annotations:
              summary: "eu-1:7480 in eu does not answer"
              action: Look at its process and its log. The other replicas serve its keys meanwhile.
      - eval_time: 15m
        alertname: CrdtkvErrors
        exp_alerts:
          - exp_labels: { severity: critical, dc: eu }
            exp_annotations:
              summary: "10% of the requests in eu fail"
              action: The label `outcome` of crdtkv_request_seconds names the errors.
      - { eval_time: 5m, alertname: CrdtkvLag, exp_alerts: [] }
      - eval_time: 15m
        alertname: CrdtkvLag
        exp_alerts:
          - exp_labels: { severity: warning, dc: eu, datacenter: us }
            exp_annotations:
              summary: "us has not confirmed writes from eu for 15m 0s"
              action: See `crdtkv lag`. Nothing is lost; the outboxes keep the writes.
      - { eval_time: 9m, alertname: CrdtkvLostData, exp_alerts: [] }
      - eval_time: 13m
        alertname: CrdtkvLostData
        exp_alerts:
          - exp_labels: { severity: critical, instance: "eu-2:7480" }
            exp_annotations:
              summary: "The disk of eu-2:7480 has lost writes that it had confirmed"
              action: Other replicas give them back. Check the disk, and whether its cache survives a power loss.
  - name: correct refusals are no errors
    interval: 1m
    input_series:
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="ok"}', values: "0+90x20" }
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="insufficient_rights"}', values: "0+10x20" }
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="guard_failed"}', values: "0+10x20" }
      - { series: 'crdtkv_request_seconds_count{dc="eu", outcome="closed"}', values: "0+10x20" }
    alert_rule_test:
      - { eval_time: 15m, alertname: CrdtkvErrors, exp_alerts: [] }
  - name: eu-1 returns after 20 minutes with findings from its start; eu-2, with old ones, was only not scraped
    interval: 1m
    input_series:
      - { series: 'crdtkv_uptime_seconds{instance="eu-1"}', values: "9000+60x4 _x20 30+60x20" }
      - { series: 'crdtkv_incarnations_renewed_total{instance="eu-1"}', values: "0x4 _x20 1x20" }
      - { series: 'crdtkv_learners_began_total{instance="eu-1"}', values: "0x4 _x20 1x20" }
      - { series: 'crdtkv_clock_overruled_total{instance="eu-1"}', values: "0x4 _x20 1x20" }
      - { series: 'crdtkv_uptime_seconds{instance="eu-2"}', values: "9000+60x4 _x20 10500+60x20" }
      - { series: 'crdtkv_incarnations_renewed_total{instance="eu-2"}', values: "1x4 _x20 1x20" }
      - { series: 'crdtkv_learners_began_total{instance="eu-2"}', values: "1x4 _x20 1x20" }
    alert_rule_test:
      - eval_time: 27m
        alertname: CrdtkvLostData
        exp_alerts:
          - exp_labels: { severity: critical, instance: eu-1 }
            exp_annotations:
              summary: The disk of eu-1 has lost writes that it had confirmed
              action: Other replicas give them back. Check the disk, and whether its cache survives a power loss.
      - eval_time: 27m
        alertname: CrdtkvNewDisk
        exp_alerts:
          - exp_labels: { severity: warning, instance: eu-1 }
            exp_annotations:
              summary: eu-1 fetches what its disk lacks from other replicas
              action: This is right after a disk was replaced. Otherwise it has lost data.
      - eval_time: 27m
        alertname: CrdtkvClockIgnored
        exp_alerts:
          - exp_labels: { severity: warning, instance: eu-1 }
            exp_annotations:
              summary: eu-1 began to ignore its wall clock, which jumped or differs from the others
              action: Check its time synchronization. `crdtkv doctor` shows whether the clock is still off.
      - { eval_time: 42m, alertname: CrdtkvLostData, exp_alerts: [] }
      - { eval_time: 42m, alertname: CrdtkvNewDisk, exp_alerts: [] }
  - name: a certificate of a user who connects only briefly
    interval: 1m
    input_series:
      - { series: 'crdtkv_expiring_users{dc="eu"}', values: "0 0 1 0x20" }
    alert_rule_test:
      - { eval_time: 1m, alertname: CrdtkvUserCertificateEnds, exp_alerts: [] }
      - eval_time: 15m
        alertname: CrdtkvUserCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, dc: eu }
            exp_annotations:
              summary: A user in eu is connected with a certificate that ends within 14 days
              action: "`crdtkv doctor` names it. Renew it (`crdtkv provision --client NAME`), and reconnect the application."
  - name: expiry stays behind; the first collection after an upgrade does not
    interval: 1m
    input_series:
      - { series: 'crdtkv_backlog_behind{dc="eu", instance="eu-1", process="expiry"}', values: "1x90" }
      - { series: 'crdtkv_backlog_behind{dc="eu", instance="eu-2", process="expiry"}', values: "1x90" }
      - { series: 'crdtkv_backlog_behind{dc="eu", instance="eu-1", process="tombstones"}', values: "1x50 0x40" }
      - { series: 'crdtkv_backlog_behind{dc="eu", instance="eu-1", process="scrub"}', values: "0x90" }
    alert_rule_test:
      - { eval_time: 50m, alertname: CrdtkvFallingBehind, exp_alerts: [] }
      - eval_time: 70m
        alertname: CrdtkvFallingBehind
        exp_alerts:
          - exp_labels: { severity: warning, dc: eu, process: expiry }
            exp_annotations:
              summary: The background process expiry is behind in eu
              action: "`crdtkv doctor` names the nodes and the remedy."
  - name: disks that are full in three days, in eight, never, and already
    interval: 4m
    input_series:
      - { series: 'crdtkv_disk_full_in_seconds{instance="eu-1"}', values: "259200x5" }
      - { series: 'crdtkv_disk_full_in_seconds{instance="eu-2"}', values: "691200x5" }
      - { series: 'crdtkv_disk_full_in_seconds{instance="eu-3"}', values: "Inf Inf Inf Inf Inf Inf" }
      - { series: 'crdtkv_disk_full_in_seconds{instance="eu-4"}', values: "0x5" }
      - { series: 'crdtkv_disk_space_sufficient{instance="eu-1"}', values: "1x5" }
      - { series: 'crdtkv_disk_space_sufficient{instance="eu-2"}', values: "1x5" }
      - { series: 'crdtkv_disk_space_sufficient{instance="eu-3"}', values: "1x5" }
      - { series: 'crdtkv_disk_space_sufficient{instance="eu-4"}', values: "0x5" }
    alert_rule_test:
      - eval_time: 20m
        alertname: CrdtkvDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, instance: eu-1 }
            exp_annotations:
              summary: The disk of eu-1 will be full in 3d 0h 0m 0s
              action: Delete data, make the disk larger, or add nodes (`crdtkv join`).
  - name: an archive that stands still, and one of which only a node has not heard
    interval: 1m
    input_series:
      - { series: 'crdtkv_archive_lag_seconds{instance="eu-1", archive="shop"}', values: "0+60x10" }
      - { series: 'crdtkv_archive_lag_seconds{instance="eu-1", archive="shop.eu"}', values: "0+60x10" }
      - { series: 'crdtkv_archive_lag_seconds{instance="eu-2", archive="shop.eu"}', values: "4x10" }
    alert_rule_test:
      - eval_time: 10m
        alertname: CrdtkvArchiveLags
        exp_alerts:
          - exp_labels: { severity: warning, archive: shop }
            exp_annotations:
              summary: Archive shop cannot recover the last 10m 0s
              action: Check that `crdtkv backup follow` runs, and read its log.
  - name: nodes near a connection limit, and far from it
    interval: 1m
    input_series:
      - { series: 'crdtkv_client_links_used_ratio{instance="eu-1"}', values: "0.9x6" }
      - { series: 'crdtkv_client_links_used_ratio{instance="eu-2"}', values: "0.5x6" }
    alert_rule_test:
      - eval_time: 6m
        alertname: CrdtkvManyConnections
        exp_alerts:
          - exp_labels: { severity: warning, instance: eu-1 }
            exp_annotations:
              summary: eu-1 is at 90% of a connection limit
              action: Share one client per process, or raise the limit.
