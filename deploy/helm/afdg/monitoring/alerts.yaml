# Alerts for Prometheus. docs/operate/runbook.md says what to do about each.
# All servers of a grid need the same label `job`.
groups:
  - name: afdg
    rules:
      - alert: AfdgCatalogWithoutLeader
        expr: >-
          max by (namespace, job) (afdg_catalog_leads) == 0
          or group by (namespace, job) (last_over_time(afdg_catalog_leads[1d]))
          unless group by (namespace, job) (afdg_catalog_leads)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The catalog has no leader. Agents still work, but the cluster can't be changed.
      - alert: AfdgCatalogServerDown
        expr: count by (namespace, job) (up == 0 and on (namespace, job, instance) last_over_time(afdg_catalog_leads[1d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} catalog servers don't respond. Another failure may cost the catalog its majority."
      - alert: AfdgRegionWithoutLeader
        expr: >-
          max by (namespace, job) (afdg_catalog_regions)
          > sum by (namespace, job) (max by (namespace, job, region) (afdg_region_leads))
          or group by (namespace, job) (last_over_time(afdg_region_leads[1d]))
          unless group by (namespace, job) (afdg_region_leads)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some regions have no leader, so their agents don't respond.
      - alert: AfdgNoExtension
        expr: >-
          group by (namespace, job) (last_over_time(afdg_extension_connections[1d]))
          unless group by (namespace, job) (afdg_extension_connections)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No extension responds, so clients can't call agents.
      - alert: AfdgNodeNotLive
        expr: max by (namespace, job, state) (afdg_catalog_nodes{state!="live"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} region nodes are {{ $labels.state }}."
      - alert: AfdgRegionsShortOfReplicas
        expr: max by (namespace, job) (afdg_catalog_regions_short_of_replicas) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} regions have too few replicas on live nodes."
      - alert: AfdgReplicaLags
        expr: max by (namespace, job, region) (afdg_region_follower_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica of region {{ $labels.region }} lacks {{ $value }} entries.
      - alert: AfdgDeadLetters
        expr: sum by (namespace, job) (afdg_region_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dead letters wait for an operator."
      - alert: AfdgStuckTurns
        expr: sum by (namespace, job) (afdg_region_stuck_turns) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} stuck turns block their agents."
      - alert: AfdgAgentsHeld
        expr: max by (namespace, job) (afdg_region_longest_hold_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction has held an agent for {{ $value }} seconds."
      - alert: AfdgDiskFillsUp
        expr: afdg_disk_free_bytes / afdg_disk_total_bytes < 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Only {{ $value | humanizePercentage }} of the disk of {{ or $labels.pod $labels.instance }} is free.
      - alert: AfdgPurgeOverdue
        expr: afdg_purge_age_seconds > 6 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} has not purged deleted data for {{ $value | humanizeDuration }}."
      - alert: AfdgDamagedSegments
        expr: afdg_damaged_segments > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files of topics on {{ or $labels.pod $labels.instance }} are damaged, and are not being repaired."
      - alert: AfdgSlowDisk
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, pod, le) (rate(afdg_log_write_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Writes to the log of {{ or $labels.pod $labels.instance }} take {{ $value | humanizeDuration }}.
      - alert: AfdgErrors
        expr: >-
          sum by (namespace, job) (rate(afdg_extension_errors_total{reason=~"NO_LEADER|OVERLOADED|DISK_FULL|UNREACHABLE|INTERNAL|NOT_READY|OUTCOME_UNKNOWN|DEADLINE.*|HANDLER_.*|ITEM_.*|AGENT_STUCK|TURN_STUCK"}[5m]))
          / sum by (namespace, job) (rate(afdg_extension_message_seconds_count[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all messages fail."
      - alert: AfdgGroupFallsBehind
        expr: >-
          max by (namespace, job, group) (min_over_time(afdg_group_lag_records[5m])) > 10000
          and max by (namespace, job, group) (deriv(afdg_group_lag_records[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The consumer group {{ $labels.group }} is {{ $value | humanize }} records behind, and its lag grows.
      - alert: AfdgSubscriptionFallsBehind
        expr: >-
          min_over_time((sum by (namespace, job, type, topic) (afdg_subscription_lag_records))[5m:]) > 10000
          and deriv((sum by (namespace, job, type, topic) (afdg_subscription_lag_records))[15m:]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.type }} is {{ $value | humanize }} records behind the topic {{ $labels.topic }}, and its lag grows."
      - alert: AfdgSubscriptionStopped
        expr: sum by (namespace, job, type, topic) (afdg_subscription_stopped_partitions) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the topic {{ $labels.topic }} deliver no records to {{ $labels.type }}."
      - alert: AfdgWorkersEndOften
        expr: increase(afdg_worker_ends_total{cause!="retired"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} workers of {{ or $labels.pod $labels.instance }} have ended in 15 minutes: {{ $labels.cause }}."
      - alert: AfdgRefusedCallers
        expr: >-
          sum by (namespace, job, reason) (rate(afdg_extension_refusals_total[5m]) or rate(afdg_server_refusals_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} requests per second are refused: {{ $labels.reason }}."
      - alert: AfdgReloadFails
        expr: afdg_reload_is_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} can't reload its {{ $labels.of }}."
      - alert: AfdgCertificateExpires
        expr: afdg_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        labels: {severity: critical}
        annotations:
          summary: The TLS certificate of {{ or $labels.pod $labels.instance }} expires in {{ $value | humanizeDuration }}.
