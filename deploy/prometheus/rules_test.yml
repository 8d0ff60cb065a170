# promtool test rules deploy/prometheus/rules_test.yml
rule_files:
  - rules.yml

evaluation_interval: 15s

tests:
  - name: a node that is gone is told once it was gone for a while, and a majority that is left is no alarm
    interval: 15s
    input_series:
      - series: up{job="kvorum", instance="a"}
        values: "1 1 0 0 0 0 0"
      - series: up{job="kvorum", instance="b"}
        values: "1x6"
      - series: up{job="kvorum", instance="c"}
        values: "1x6"
    alert_rule_test:
      - eval_time: 30s
        alertname: KvorumNodeGone
      - eval_time: 75s
        alertname: KvorumNodeGone
        exp_alerts:
          - exp_labels: { severity: critical, job: kvorum, instance: a }
            exp_annotations:
              summary: "a does not answer"
              action: "Start it again with its data. If its disk is lost, start it with an empty folder: it copies everything from the others."
      - eval_time: 75s
        alertname: KvorumNoMajority

  - name: two of three nodes gone is no majority
    interval: 15s
    input_series:
      - series: up{job="kvorum", instance="a"}
        values: "0x6"
      - series: up{job="kvorum", instance="b"}
        values: "0x6"
      - series: up{job="kvorum", instance="c"}
        values: "1x6"
    alert_rule_test:
      - eval_time: 45s
        alertname: KvorumNoMajority
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Half of the nodes or more do not answer: quorums fail"
              action: "Bring nodes back, any of them. No data is lost meanwhile."

  - name: a gateway that is gone is told, and counts in no majority
    interval: 15s
    input_series:
      - series: up{job="kvorum-gateway", instance="g"}
        values: "0x6"
      - series: up{job="kvorum", instance="a"}
        values: "0x6"
      - series: up{job="kvorum", instance="b"}
        values: "1x6"
      - series: up{job="kvorum", instance="c"}
        values: "1x6"
    alert_rule_test:
      - eval_time: 45s
        alertname: KvorumGatewayGone
        exp_alerts:
          - exp_labels: { severity: warning, job: kvorum-gateway, instance: g }
            exp_annotations:
              summary: "The gateway g does not answer"
              action: "Start it again: it has no data. Clients can use another gateway or any node meanwhile."
      - eval_time: 45s
        alertname: KvorumNoMajority

  - name: one failure in fifty is told, one in a thousand is not, and no requests are no failures
    interval: 15s
    input_series:
      - series: kvorum_requests_total{instance="a", kind="get", result="ok"}
        values: "0+490x60 29400x60 29400+9990x60"
      - series: kvorum_requests_total{instance="a", kind="get", result="failed"}
        values: "0+10x60 600x60 600+10x60"
    promql_expr_test:
      - expr: kvorum:failures:ratio5m
        eval_time: 10m
        exp_samples:
          - labels: kvorum:failures:ratio5m
            value: 0.02
      - expr: kvorum:failures:ratio5m
        eval_time: 28m
    alert_rule_test:
      - eval_time: 12m
        alertname: KvorumRequestsFail
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "2% of the requests fail"
              action: "`kvorum status` has a sentence for each problem; the codes of the errors are in kvorum_resp_errors_total and kv_grpc_errors_total."
      - eval_time: 45m
        alertname: KvorumRequestsFail

  - name: a disk that fills is told before it is full
    interval: 1m
    input_series:
      - series: kvorum_disk_free_bytes{instance="a"}
        values: "1000-5x120"
      - series: kvorum_disk_bytes{instance="a"}
        values: "9000+5x120"
      - series: kvorum_disk_free_bytes{instance="b"}
        values: "1000x120"
      - series: kvorum_disk_bytes{instance="b"}
        values: "9000x120"
    alert_rule_test:
      - eval_time: 90m
        alertname: KvorumDiskFills
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a has no disk space left in four hours if this goes on"
              action: "Make the disk larger, or delete what is not needed."

  - name: a clock is wrong whether it is ahead or behind, and right within a quarter of a second
    interval: 15s
    input_series:
      - series: kvorum_clock_offset_seconds{instance="a"}
        values: "-2x8"
      - series: kvorum_clock_offset_seconds{instance="b"}
        values: "0.2x8"
    alert_rule_test:
      - eval_time: 30s
        alertname: KvorumClockWrong
      - eval_time: 90s
        alertname: KvorumClockWrong
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "The clock of a is 2s away from those of the other nodes"
              action: "Set it, and let chrony or systemd-timesyncd keep it. Other nodes stamp the writes that come here meanwhile."

  - name: copies that differ for long are told for the pair of nodes
    interval: 1m
    input_series:
      - series: kvorum_sync_clean_age_seconds{instance="a", peer="2"}
        values: "0+60x30"
      - series: kvorum_sync_clean_age_seconds{instance="a", peer="3"}
        values: "25x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumCopiesDiffer
      - eval_time: 25m
        alertname: KvorumCopiesDiffer
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, peer: "2" }
            exp_annotations:
              summary: "a and node 2 have not held the same for 15 minutes"
              action: "`kvorum repair status` tells why; `kvorum repair run` compares now."

  - name: partition alerts fire although every node answers, but not for a short outage
    interval: 1m
    input_series:
      - series: kvorum_unavailable_partitions{instance="a"}
        values: "12 0 12x15"
      - series: kvorum_quorum_lost_partitions{instance="a"}
        values: "4 0 4x15"
      - series: kvorum_under_replicated_partitions{instance="a"}
        values: "16 0 16x15"
    alert_rule_test:
      - eval_time: 45s
        alertname: KvorumPartitionsUnavailable
      - eval_time: 13m
        alertname: KvorumPartitionsUnavailable
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "12 partitions are unavailable through a"
              action: "`kvorum status` names the nodes that are down, unreachable or rebuilding."
      - eval_time: 45s
        alertname: KvorumQuorumLost
      - eval_time: 13m
        alertname: KvorumQuorumLost
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "4 partitions lost too many replicas to rebuild them"
              action: "This does not heal by itself. Keep every data directory, and see Lost quorum in docs/operating/recovery.md."
      - eval_time: 45s
        alertname: KvorumPartitionsUnderReplicated
      - eval_time: 13m
        alertname: KvorumPartitionsUnderReplicated
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "16 partitions are under-replicated"
              action: "Stop no other node and replace no other disk. `kvorum status` names the cause."

  - name: a maintenance failure does not alert for the rest of the uptime
    interval: 1m
    input_series:
      - series: kvorum_upkeep_failures{instance="a"}
        values: "0 1x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumUpkeepFails
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a cannot write checkpoints or compact its log"
              action: "Its log says why, most often the disk."
      - eval_time: 30m
        alertname: KvorumUpkeepFails

  - name: a metadata group without a leader alerts, but neither an election nor one isolated node does
    interval: 1m
    input_series:
      - series: kvorum_metadata_has_leader{instance="a"}
        values: "1 0 1 1 0 0 0 1"
      - series: kvorum_metadata_has_leader{instance="b"}
        values: "0x7"
    alert_rule_test:
      - eval_time: 105s
        alertname: KvorumMetadataNoLeader
      - eval_time: 3m
        alertname: KvorumMetadataNoLeader
      - eval_time: 6m
        alertname: KvorumMetadataNoLeader
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "The metadata group has no leader: dead nodes are not replaced, and users and keyspaces cannot change"
              action: "Start a majority of its voters. See docs/operating/troubleshooting.md."
      - eval_time: 7m
        alertname: KvorumMetadataNoLeader

  - name: a node that stops following the metadata alerts, but not one that trails frequent changes
    interval: 1m
    input_series:
      - series: kvorum_metadata_version{instance="a"}
        values: "10+10x9"
      - series: kvorum_metadata_version{instance="b"}
        values: "10x9"
      - series: kvorum_metadata_version{instance="c"}
        values: "9+10x9"
    alert_rule_test:
      - eval_time: 2m
        alertname: KvorumMetadataStale
      - eval_time: 8m
        alertname: KvorumMetadataStale
        exp_alerts:
          - exp_labels: { severity: warning, instance: b }
            exp_annotations:
              summary: "b has an outdated layout and outdated users"
              action: "Restore its connections to the other nodes, or stop it. See docs/operating/troubleshooting.md."

  - name: blocked moves alert once for the cluster, and not as stalled too
    interval: 1m
    input_series:
      - series: kvorum_moves_blocked{instance="a"}
        values: "2x15 0"
      - series: kvorum_moves_blocked{instance="b"}
        values: "2x15 0"
      - series: kvorum_move_stalled_seconds{instance="a"}
        values: "0+60x15 0"
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumMovesBlocked
      - eval_time: 14m
        alertname: KvorumMovesBlocked
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "2 partition moves are blocked"
              action: "The Nodes page of the UI gives the reason for each. See docs/operating/troubleshooting.md."
      - eval_time: 14m
        alertname: KvorumMovesStalled
      - eval_time: 16m
        alertname: KvorumMovesBlocked

  - name: moves alert while they make no progress
    interval: 1m
    input_series:
      - series: kvorum_moves_blocked{instance="a"}
        values: "0x16"
      - series: kvorum_move_stalled_seconds{instance="a"}
        values: "0+60x15 0"
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumMovesStalled
      - eval_time: 14m
        alertname: KvorumMovesStalled
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Partition moves have made no progress for over 10 minutes"
              action: "Check the logs, disks and links of their source and target nodes. See docs/operating/troubleshooting.md."
      - eval_time: 16m
        alertname: KvorumMovesStalled

  - name: a backup alerts from 26 hours of age until the next, and none before the first
    interval: 5m
    input_series:
      - series: kvorum_last_backup_timestamp_seconds{instance="a"}
        values: "0x335 100800x335 201600x5"
      - series: kvorum_last_backup_timestamp_seconds{instance="lagging"}
        values: "0x680"
    alert_rule_test:
      - eval_time: 27h
        alertname: KvorumBackupOld
      - eval_time: 53h
        alertname: KvorumBackupOld
      - eval_time: 55h
        alertname: KvorumBackupOld
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "The last backup is more than 26 hours old"
              action: "Check the log of the job that runs `kvorum backup create`. See docs/operating/troubleshooting.md."
      - eval_time: 56h10m
        alertname: KvorumBackupOld
