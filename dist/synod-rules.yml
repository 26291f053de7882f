# Prometheus alerts for Synod. Name this file under `rule_files`, as docs/operations.md shows.
# The alerts and the dashboard tell clusters apart by their job names, which must begin with `synod`.
groups:
  - name: synod
    rules:
      - alert: SynodNodeDown
        # On Kubernetes, Prometheus stops scraping a pod that is gone, so SynodMemberUnreachable fires instead.
        expr: up{job=~"synod.*"} == 0
        for: 2m
        annotations: { summary: "{{ $labels.instance }} is down, so the cluster tolerates fewer failures" }
      - alert: SynodMemberUnreachable
        # Leaves out what removed nodes report, also those that have not heard of their removal.
        expr: |
          min by (job, peer) (synod_peer_connected unless on (job, instance) (
            synod_role{role="removed"} == 1
            or synod_configuration < on (job) group_left () max by (job) (
              synod_configuration unless on (job, instance) synod_role{role="removed"} == 1)
          )) == 0
        for: 5m
        annotations: { summary: "node {{ $labels.peer }} of {{ $labels.job }} is gone, or cut off from a peer; run synod status" }
      - alert: SynodClusterGone
        # Fires for a day if no pod is left.
        expr: count by (job) (count_over_time(up{job=~"synod.*"}[1d])) unless count by (job) (up)
        for: 2m
        annotations: { summary: "{{ $labels.job }} has no nodes left to scrape" }
      - alert: SynodNotReady
        expr: synod_ready == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} cannot serve requests; /readyz has the reason" }
      - alert: SynodDataDamaged
        expr: synod_damage > 0 or synod_diverged == 1
        for: 2m
        annotations: { summary: "{{ $labels.instance }} has damaged or diverged data; run synod verify" }
      - alert: SynodDiskNearlyFull
        expr: synod_disk_free_bytes < 1e9
        for: 5m
        annotations: { summary: "{{ $labels.instance }} has less than 1 GB of free disk space" }
      - alert: SynodDataNearDiskLimit
        expr: synod_quota_used_bytes / synod_disk_capacity_bytes > 0.8
        for: 5m
        annotations: { summary: "{{ $labels.instance }} has over 80% of the data that its disk can hold; run synod doctor" }
      - alert: SynodQuotaNearlyFull
        expr: synod_quota_used_bytes / synod_quota_bytes > 0.8
        for: 5m
        annotations: { summary: "{{ $labels.instance }} is above 80% of the memory quota; run synod doctor" }
      - alert: SynodPrefixNearLimit
        expr: max by (job, scope) (synod_limit_used_bytes / synod_limit_bytes) > 0.8
        for: 5m
        annotations: { summary: "{{ $labels.scope }} in {{ $labels.job }} is above 80% of its limit; run synod du" }
      - alert: SynodMemoryNearlyFull
        expr: process_resident_memory_bytes / synod_memory_limit_bytes > 0.9
        for: 5m
        annotations: { summary: "{{ $labels.instance }} uses over 90% of its memory limit; raise the limit or lower --quota" }
      - alert: SynodRedisLimitReached
        expr: increase(synod_redis_limit_refusals_total[15m]) > 0
        annotations: { summary: "{{ $labels.instance }} refused a Redis command or script at the limit of the setting {{ $labels.flag }}; run synod doctor" }
      - alert: SynodFrequentElections
        expr: changes(synod_ballot_round[30m]) > 6
        annotations: { summary: "{{ $labels.instance }} saw more than 6 elections in 30 minutes; run synod doctor" }
      - alert: SynodSlowNode
        # A node counts if a peer finds it slow most of the time. Distance alone, or a load on all nodes, makes none slow.
        expr: max by (job, peer) (avg_over_time(synod_peer_slow[5m]) and synod_peer_connected == 1) > 0.5
        for: 5m
        annotations: { summary: "node {{ $labels.peer }} of {{ $labels.job }} answers much later than the others; run synod status" }
      - alert: SynodSlowDisk
        expr: histogram_quantile(0.99, rate(synod_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        annotations: { summary: "{{ $labels.instance }} has a p99 sync latency above 100 ms, which slows writes; check its disk and its CPU" }
      - alert: SynodArchiveStalled
        # Fires when the archiver has not been up to date for five minutes, when a backup is overdue, and for about ten
        # minutes after a gap.
        # Silent until an archiver has stored its first backup. If you stop archiving for good, delete this rule, or it
        # fires until two days after the nodes' next restart.
        expr: time() - max by (job) (max_over_time(synod_archive_timestamp_seconds[2d]) > 0) > 300
        annotations: { summary: "the archive of {{ $labels.job }} is more than 5 minutes behind, or has just had a gap; see the log of synod archive" }
      - alert: SynodFileRefused
        expr: synod_users_file_refused + synod_tls_files_refused > 0
        for: 2m
        annotations: { summary: "{{ $labels.instance }} has certificates or a users file that are not in force; synod status names the next step, such as synod user apply" }
      - alert: SynodCertificateExpiring
        # If your certificates are short-lived, lower the 30 days.
        expr: synod_certificate_expiry_timestamp_seconds > 0 and synod_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        annotations: { summary: "a certificate of {{ $labels.instance }} expires in less than 30 days" }
      - alert: SynodBackupMissing
        # Delete this rule if you take no daily backups.
        # Only the node that supplied a backup sets the metric, once the file is verified and written, and a restart
        # resets it to zero. That is why the rule looks at the last two days of all nodes.
        expr: time() - max by (job) (max_over_time(synod_backup_timestamp_seconds[2d])) > 26 * 3600
        annotations: { summary: "the last backup of {{ $labels.job }} is more than 26 hours old" }
