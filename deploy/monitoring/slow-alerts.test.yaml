# Alerts that take a day to fire, evaluated by the hour.
rule_files: [alerts.yaml]
evaluation_interval: 1h
tests:
  - name: eu-1 keeps up despite refusals, eu-2 is behind, and eu-3 runs an earlier release
    interval: 1h
    input_series:
      - { series: 'crdtkv_tombstones_waiting{instance="eu-1", node="us-1"}', values: "3x30" }
      - { series: 'crdtkv_tombstones_waiting{instance="eu-2", node="us-2"}', values: "3x30" }
      - { series: 'crdtkv_tombstones_waiting{instance="eu-3", node="us-3"}', values: "3x30" }
      - { series: 'crdtkv_backlog_behind{instance="eu-1", process="tombstones"}', values: "0x30" }
      - { series: 'crdtkv_backlog_behind{instance="eu-2", process="tombstones"}', values: "1x30" }
      - { series: 'crdtkv_backlog_behind{instance="eu-2", process="scrub"}', values: "0x30" }
    alert_rule_test:
      - eval_time: 25h
        alertname: CrdtkvTombstonesWait
        exp_alerts:
          - exp_labels: { severity: warning, node: us-2 }
            exp_annotations:
              summary: Deleted keys take space because us-2 has not agreed for a day
              action: Start it, or remove it (`crdtkv leave --lost`, `crdtkv datacenter remove`).
          - exp_labels: { severity: warning, node: us-3 }
            exp_annotations:
              summary: Deleted keys take space because us-3 has not agreed for a day
              action: Start it, or remove it (`crdtkv leave --lost`, `crdtkv datacenter remove`).
