# What to wake somebody for (critical), and what to look at on the next day (warning). `dc` is a label of the scrape
# configuration; `datacenter` is the other data center that a metric is about.
#
# What a node finds while it starts is counted before its first scrape, where increase() cannot see it. Those rules also
# fire for a count above zero in the first 15 minutes of a node.
groups:
  - name: crdtkv
    rules:
      - alert: CrdtkvNodeDown
        expr: up{job="crdtkv"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} in {{ $labels.dc }} does not answer"
          action: Look at its process and its log. The other replicas serve its keys meanwhile.
      - alert: CrdtkvDiskFull
        expr: crdtkv_disk_space_sufficient == 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes: its disk is almost full"
          action: Delete data, make the disk larger, or add nodes (`crdtkv join`).
      - alert: CrdtkvNatsDown
        expr: crdtkv_bus_up == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot send to the NATS of {{ $labels.dc }}"
          action: Clients are served, but other data centers get no writes. `crdtkv status` names the reason.
      # Without the outcomes that are correct answers to what the client asked.
      - alert: CrdtkvErrors
        expr: >-
          sum by (dc) (rate(crdtkv_request_seconds_count{
          outcome!~"ok|closed|insufficient_rights|guard_failed|invalid_key|invalid_request|unknown_bucket|value_too_large"}[5m]))
          / sum by (dc) (rate(crdtkv_request_seconds_count[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests in {{ $labels.dc }} fail"
          action: The label `outcome` of crdtkv_request_seconds names the errors.
      - alert: CrdtkvLostData
        expr: >-
          increase(crdtkv_incarnations_renewed_total[15m]) > 0
          or (crdtkv_incarnations_renewed_total > 0 and crdtkv_uptime_seconds < 900)
          or increase(crdtkv_merkle_trees_corrected_total[15m]) > 0
          or (crdtkv_merkle_trees_corrected_total > 0 and crdtkv_uptime_seconds < 900)
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has lost writes that it had confirmed"
          action: Other replicas give them back. Check the disk, and whether its cache survives a power loss.
      - alert: CrdtkvSlow
        expr: histogram_quantile(0.99, sum by (dc, le) (rate(crdtkv_request_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One of 100 requests in {{ $labels.dc }} takes {{ $value | humanizeDuration }}"
          action: Compare crdtkv_commit_seconds and crdtkv_replica_usual_seconds of the nodes to find a slow disk or link.
      - alert: CrdtkvOverloaded
        expr: sum by (dc) (rate(crdtkv_requests_refused_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Nodes of {{ $labels.dc }} refuse requests because they would wait too long"
          action: Add nodes (`crdtkv autoscale` does it by the load), or look for a hot key (`crdtkv hot`).
      - alert: CrdtkvManyConnections
        expr: crdtkv_client_links_used_ratio >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of a connection limit"
          action: Share one client per process, or raise the limit.
      - alert: CrdtkvLag
        expr: max by (dc, datacenter) (crdtkv_lag_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.datacenter }} has not confirmed writes from {{ $labels.dc }} for {{ $value | humanizeDuration }}"
          action: See `crdtkv lag`. Nothing is lost; the outboxes keep the writes.
      - alert: CrdtkvNotEqual
        expr: max by (dc) (crdtkv_comparing_datacenters) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dc }} has been comparing all its entries with another data center for an hour"
          action: See `crdtkv lag`; geo.compare_max_mib_per_s bounds the speed.
      - alert: CrdtkvNewDisk
        expr: >-
          increase(crdtkv_learners_began_total[15m]) > 0
          or (crdtkv_learners_began_total > 0 and crdtkv_uptime_seconds < 900)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} fetches what its disk lacks from other replicas"
          action: This is right after a disk was replaced. Otherwise it has lost data.
      - alert: CrdtkvClockIgnored
        expr: >-
          increase(crdtkv_clock_overruled_total[15m]) > 0
          or (crdtkv_clock_overruled_total > 0 and crdtkv_uptime_seconds < 900)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} began to ignore its wall clock, which jumped or differs from the others"
          action: Check its time synchronization. `crdtkv doctor` shows whether the clock is still off.
      - alert: CrdtkvDeadLetters
        expr: increase(crdtkv_dead_letters_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} got messages from another data center that it cannot read"
          action: Its log names them. Their senders keep the entries, and send them again.
      # An hour, because the first collection after an upgrade or a shorter grace period takes almost that long.
      - alert: CrdtkvFallingBehind
        expr: sum by (dc, process) (crdtkv_backlog_behind) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The background process {{ $labels.process }} is behind in {{ $labels.dc }}"
          action: "`crdtkv doctor` names the nodes and the remedy."
      - alert: CrdtkvArchiveLags
        expr: min by (archive) (crdtkv_archive_lag_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Archive {{ $labels.archive }} cannot recover the last {{ $value | humanizeDuration }}"
          action: Check that `crdtkv backup follow` runs, and read its log.
      - alert: CrdtkvDiskFilling
        expr: crdtkv_disk_full_in_seconds < 7 * 86400 and crdtkv_disk_space_sufficient == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          action: Delete data, make the disk larger, or add nodes (`crdtkv join`).
      # Some tombstones are always being refused in a busy cluster, so collectors that keep up do not count.
      - alert: CrdtkvTombstonesWait
        expr: >-
          sum by (node) (crdtkv_tombstones_waiting
          unless ignoring (node, process) crdtkv_backlog_behind{process="tombstones"} == 0) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "Deleted keys take space because {{ $labels.node }} has not agreed for a day"
          action: Start it, or remove it (`crdtkv leave --lost`, `crdtkv datacenter remove`).
      - alert: CrdtkvCertificateEnds
        expr: crdtkv_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: Make a new one (`crdtkv cert create-node --overwrite`); nodes load it without a restart.
      - alert: CrdtkvUserCertificateEnds
        expr: max by (dc) (max_over_time(crdtkv_expiring_users[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A user in {{ $labels.dc }} is connected with a certificate that ends within 14 days"
          action: "`crdtkv doctor` names it. Renew it (`crdtkv provision --client NAME`), and reconnect the application."
