# Made by update-rules.sh from deploy/prometheus/rules.yml.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: kv
  namespace: kv
  labels:
    app.kubernetes.io/name: kvorum
spec:
  groups:
    - name: kvorum
      rules:
        - record: kvorum:requests:rate1m
          expr: sum by (kind) (rate(kvorum_requests_total[1m]))
        - record: kvorum:failures:ratio5m
          expr: |
            sum(rate(kvorum_requests_total{result="failed"}[5m]))
              / (sum(rate(kvorum_requests_total[5m])) > 0)
        - record: kvorum:request_seconds:p99_5m
          expr: |
            histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_request_seconds_bucket[5m])))
        - alert: KvorumNodeGone
          expr: up{job="kvorum"} == 0
          for: 30s
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} does not answer"
            action: "Start it again with its data. If its disk is lost, start it with an empty folder: it copies everything from the others."
        - alert: KvorumNoMajority
          expr: sum(up{job="kvorum"}) <= count(up{job="kvorum"}) / 2
          for: 15s
          labels:
            severity: critical
          annotations:
            summary: "Half of the nodes or more do not answer: quorums fail"
            action: "Bring nodes back, any of them. No data is lost meanwhile."
        - alert: KvorumPartitionsUnavailable
          expr: kvorum_unavailable_partitions > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} partitions are unavailable through {{ $labels.instance }}"
            action: "`kvorum status` names the nodes that are down, unreachable or rebuilding."
        - alert: KvorumQuorumLost
          expr: max(kvorum_quorum_lost_partitions) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} partitions lost too many replicas to rebuild them"
            action: "This does not heal by itself. Keep every data directory, and see Lost quorum in docs/operating/recovery.md."
        - alert: KvorumPartitionsUnderReplicated
          expr: max(kvorum_under_replicated_partitions) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} partitions are under-replicated"
            action: "Stop no other node and replace no other disk. `kvorum status` names the cause."
        - alert: KvorumMetadataNoLeader
          expr: max(kvorum_metadata_has_leader) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "The metadata group has no leader: dead nodes are not replaced, and users and keyspaces cannot change"
            action: "Start a majority of its voters. See docs/operating/troubleshooting.md."
        - alert: KvorumMetadataStale
          expr: kvorum_metadata_version < scalar(max(kvorum_metadata_version offset 1m))
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has an outdated layout and outdated users"
            action: "Restore its connections to the other nodes, or stop it. See docs/operating/troubleshooting.md."
        - alert: KvorumMovesBlocked
          expr: max(kvorum_moves_blocked) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} partition moves are blocked"
            action: "The Nodes page of the UI gives the reason for each. See docs/operating/troubleshooting.md."
        - alert: KvorumMovesStalled
          expr: max(kvorum_move_stalled_seconds) > 600 unless max(kvorum_moves_blocked) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "Partition moves have made no progress for over 10 minutes"
            action: "Check the logs, disks and links of their source and target nodes. See docs/operating/troubleshooting.md."
        - alert: KvorumBackupOld
          expr: time() - (max(kvorum_last_backup_timestamp_seconds) > 0) > 26 * 3600
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The last backup is more than 26 hours old"
            action: "Check the log of the job that runs `kvorum backup create`. See docs/operating/troubleshooting.md."
        - alert: KvorumGatewayGone
          expr: up{job="kvorum-gateway"} == 0
          for: 30s
          labels:
            severity: warning
          annotations:
            summary: "The gateway {{ $labels.instance }} does not answer"
            action: "Start it again: it has no data. Clients can use another gateway or any node meanwhile."
        - alert: KvorumRequestsFail
          expr: kvorum:failures:ratio5m > 0.01
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value | humanizePercentage }} of the requests fail"
            action: "`kvorum status` has a sentence for each problem; the codes of the errors are in kvorum_resp_errors_total and kv_grpc_errors_total."
        - alert: KvorumDiskFull
          expr: kvorum_disk_full == 1
          for: 10s
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} refuses writes for want of disk space"
            action: "Free space, or delete keys: the node takes writes again by itself."
        - alert: KvorumDiskFills
          expr: |
            kvorum_disk_free_bytes < 0.2 * (kvorum_disk_free_bytes + kvorum_disk_bytes)
              and predict_linear(kvorum_disk_free_bytes[1h], 4 * 3600) < 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has no disk space left in four hours if this goes on"
            action: "Make the disk larger, or delete what is not needed."
        - alert: KvorumIndexFills
          expr: kvorum_index_bytes > 0.9 * kvorum_index_limit_bytes
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The index of {{ $labels.instance }} is 90 % full; new keys will be refused"
            action: "Raise `index_limit` if the machine has the memory."
        - alert: KvorumDiskSlow
          expr: kvorum_disk_slow == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The disk of {{ $labels.instance }} is too slow for a leader"
            action: "Other nodes lead meanwhile. Look for what else uses the disk, or replace it."
        - alert: KvorumClockWrong
          expr: abs(kvorum_clock_offset_seconds) > 0.25
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} away from those of the other nodes"
            action: "Set it, and let chrony or systemd-timesyncd keep it. Other nodes stamp the writes that come here meanwhile."
        - alert: KvorumUpkeepFails
          expr: delta(kvorum_upkeep_failures[15m]) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} cannot write checkpoints or compact its log"
            action: "Its log says why, most often the disk."
        - alert: KvorumDamage
          expr: increase(kvorum_corrupt_records_total[15m]) > 0 or increase(kvorum_wrong_sums_total[15m]) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} found damaged records and repairs them from other nodes"
            action: "Once is an accident. If it goes on, replace the disk."
        - alert: KvorumRebuildsLong
          expr: kvorum_rebuilding_partitions > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has been copying partitions for half an hour"
            action: "It needs a majority of the other replicas: `kvorum status` tells which nodes are missing."
        - alert: KvorumCopiesDiffer
          expr: kvorum_sync_clean_age_seconds > 900
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} and node {{ $labels.peer }} have not held the same for 15 minutes"
            action: "`kvorum repair status` tells why; `kvorum repair run` compares now."
        - alert: KvorumDeletionsStay
          expr: kvorum_tombstones > 0 unless kvorum_floor_age_seconds < 86400
          for: 1d
          labels:
            severity: warning
          annotations:
            summary: "Deletions of {{ $labels.keyspace }} have not been removed for a day"
            action: "A node that is down keeps them. `kvorum repair status` names it; bring it back."
        - alert: KvorumRequestsWait
          expr: |
            histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_queue_seconds_bucket[5m]))) > 0.1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Requests wait 100 ms and more for their turn on {{ $labels.instance }}"
            action: "The node has more work than one core does. Spread the clients, or give it a faster disk."
