# promtool test rules deploy/prometheus/mnemolog.tests.yml
rule_files: [mnemolog.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    name: a process that does not answer is told with its name, those of others are not
    input_series:
      - {series: 'up{job="mnemolog-gateway", instance="a"}', values: "0x5"}
      - {series: 'up{job="mnemolog-worker", instance="b"}', values: "1x5"}
      - {series: 'up{job="other", instance="c"}', values: "0x5"}
    alert_rule_test:
      - alertname: MnemologDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: mnemolog-gateway, instance: a}
            exp_annotations:
              summary: a does not answer
              runbook: docs/alerts.md#mnemologdown

  - interval: 1m
    name: processes that no job of ours asks are told too, as nobody would hear of them otherwise
    input_series:
      - {series: 'up{job="kubernetes-pods", instance="a"}', values: "0x5"}
    alert_rule_test:
      - alertname: MnemologDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: no process is asked by a job named mnemolog
              runbook: docs/alerts.md#mnemologdown

  - interval: 1m
    name: a partition that nobody works on is told after two minutes, one that another process works on is not
    input_series:
      - {series: 'mnemolog_partition_works{job="mnemolog-worker", instance="a", role="projector", partition="0"}', values: "1 0 0 0 0 0"}
      - {series: 'mnemolog_partition_works{job="mnemolog-worker", instance="a", role="projector", partition="1"}', values: "1 1 1 1 1 1"}
    alert_rule_test:
      - {alertname: MnemologPartitionStands, eval_time: 2m, exp_alerts: []}
      - alertname: MnemologPartitionStands
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, role: projector, partition: "0"}
            exp_annotations:
              summary: the projector does not work on partition 0
              runbook: docs/alerts.md#mnemologpartitionstands

  - interval: 1m
    name: a partition whose standby stays behind is told, one with a ready standby is not
    input_series:
      - {series: 'mnemolog_partitions{instance="a", role="sequencer"}', values: "1x40"}
      - {series: 'mnemolog_partitions{instance="b", role="sequencer"}', values: "1x40"}
      - {series: 'mnemolog_standby_ready{instance="a", partition="0"}', values: "0x40"}
      - {series: 'mnemolog_standby_ready{instance="b", partition="0"}', values: "1x40"}
      - {series: 'mnemolog_standby_ready{instance="a", partition="1"}', values: "0x40"}
      - {series: 'mnemolog_standby_ready{instance="b", partition="1"}', values: "0x40"}
    alert_rule_test:
      - {alertname: MnemologNoStandby, eval_time: 20m, exp_alerts: []}
      - alertname: MnemologNoStandby
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, partition: "1"}
            exp_annotations:
              summary: partition 1 has no standby, so a take-over would replay its facts
              runbook: docs/alerts.md#mnemolognostandby

  - interval: 1m
    name: a lost second sequencer is told
    input_series:
      - {series: 'mnemolog_partitions{instance="a", role="sequencer"}', values: "1x160"}
      - {series: 'mnemolog_partitions{instance="b", role="sequencer"}', values: "0x120"}
      - {series: 'mnemolog_standby_ready{instance="a", partition="0"}', values: "0x160"}
      - {series: 'mnemolog_standby_ready{instance="b", partition="0"}', values: "1x120"}
    alert_rule_test:
      - {alertname: MnemologNoStandby, eval_time: 120m, exp_alerts: []}
      - alertname: MnemologNoStandby
        eval_time: 160m
        exp_alerts:
          - exp_labels: {severity: warning, partition: "0"}
            exp_annotations:
              summary: partition 0 has no standby, so a take-over would replay its facts
              runbook: docs/alerts.md#mnemolognostandby

  - interval: 1m
    name: a single sequencer needs no standby, also after it was replaced
    input_series:
      - {series: 'mnemolog_partitions{instance="a", role="sequencer"}', values: "1x160"}
      - {series: 'mnemolog_partitions{instance="b", role="sequencer"}', values: "_x50 0x10"}
      - {series: 'mnemolog_standby_ready{instance="a", partition="0"}', values: "0x160"}
    alert_rule_test:
      - {alertname: MnemologNoStandby, eval_time: 40m, exp_alerts: []}
      - {alertname: MnemologNoStandby, eval_time: 160m, exp_alerts: []}

  - interval: 1m
    name: a share that nobody took over is told
    input_series:
      - {series: 'mnemolog_partitions{job="mnemolog-worker", instance="a", role="sequencer"}', values: "8x20"}
      - {series: 'mnemolog_partitions{job="mnemolog-worker", instance="b", role="sequencer"}', values: "8x9 _x11"}
      - {series: 'mnemolog_partitions{job="mnemolog-worker", instance="c", role="projector"}', values: "16x20"}
    alert_rule_test:
      - {alertname: MnemologPartitionUnowned, eval_time: 9m, exp_alerts: []}
      - alertname: MnemologPartitionUnowned
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, role: sequencer}
            exp_annotations:
              summary: some partitions have no sequencer
              runbook: docs/alerts.md#mnemologpartitionunowned

  - interval: 1m
    name: a partition that moved between two scrapes, and was counted twice for a moment, is not missed afterwards
    input_series:
      - {series: 'mnemolog_partitions{job="mnemolog-worker", instance="a", role="sequencer"}', values: "8x10 4x800"}
      - {series: 'mnemolog_partitions{job="mnemolog-worker", instance="b", role="sequencer"}', values: "8x9 12x800"}
    alert_rule_test:
      - {alertname: MnemologPartitionUnowned, eval_time: 20m, exp_alerts: []}
      - {alertname: MnemologPartitionUnowned, eval_time: 800m, exp_alerts: []}

  - interval: 1m
    name: a sweep that was missed for a night and four hours is told, also when no worker has ever swept
    input_series:
      - {series: 'mnemolog_retention_swept_as_of_seconds{instance="a"}', values: "0x2000"}
      - {series: 'mnemolog_retention_swept_as_of_seconds{instance="b"}', values: "60x2000"}
    alert_rule_test:
      - {alertname: MnemologSweepMissed, eval_time: 1600m, exp_alerts: []}
      - alertname: MnemologSweepMissed
        eval_time: 1700m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: the nightly sweep has not been done for 1d 4h 19m 0s
              runbook: docs/alerts.md#mnemologsweepmissed

  - interval: 1m
    name: one answer in fifty that is 5xx is told
    input_series:
      - {series: 'mnemolog_http_requests_total{method="GET", route="/v1/memories", status="200"}', values: "0+98x20"}
      - {series: 'mnemolog_http_requests_total{method="GET", route="/v1/memories", status="503"}', values: "0+2x20"}
    alert_rule_test:
      - alertname: MnemologErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 2% of the requests are answered 5xx
              runbook: docs/alerts.md#mnemologerrors

  - interval: 1m
    name: a store that fills up is told once, however many gateways see it, first as a warning
    input_series:
      - {series: 'mnemolog_store_used_ratio{job="mnemolog-gateway", instance="a", resource="memory"}', values: "0.5x9 0.8x9 0.9x9"}
      - {series: 'mnemolog_store_used_ratio{job="mnemolog-gateway", instance="b", resource="memory"}', values: "0.5x9 0.8x9 0.9x9"}
    alert_rule_test:
      - {alertname: MnemologStoreFilling, eval_time: 9m, exp_alerts: []}
      - {alertname: MnemologStoreFull, eval_time: 19m, exp_alerts: []}
      - alertname: MnemologStoreFilling
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, resource: memory}
            exp_annotations:
              summary: the state store uses 80% of its memory limit
              runbook: docs/alerts.md#mnemologstorefilling
      - alertname: MnemologStoreFull
        eval_time: 23m
        exp_alerts:
          - exp_labels: {severity: critical, resource: memory}
            exp_annotations:
              summary: the state store uses 90% of its memory limit, and refuses additions from 90%
              runbook: docs/alerts.md#mnemologstorefull
