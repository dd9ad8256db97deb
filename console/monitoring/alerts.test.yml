# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - name: two primaries are found although neither knows of the other
    interval: 1m
    input_series:
      - { series: 'havre_module_state{instance="a",module="db",state="ALONE"}', values: 1x5 }
      - { series: 'havre_module_state{instance="b",module="db",state="ALONE"}', values: 0x2 1x2 }
    alert_rule_test:
      - { eval_time: 2m, alertname: HavreRunsTwice }
      - eval_time: 5m
        alertname: HavreRunsTwice
        exp_alerts:
          - exp_labels: { module: db, severity: critical }
            exp_annotations:
              summary: db is running on both servers (split brain). Repair the network, then choose which data to keep.
  - name: a node that is cut off does not make the application count as stopped
    interval: 1m
    input_series:
      - { series: 'havre_serving{instance="a",module="db",node="b"}', values: 0x5 }
      - { series: 'havre_serving{instance="b",module="db",node="b"}', values: 1x2 0x2 }
    alert_rule_test:
      - { eval_time: 2m, alertname: HavreNotRunning }
      - eval_time: 5m
        alertname: HavreNotRunning
        exp_alerts:
          - exp_labels: { module: db, severity: critical }
            exp_annotations: { summary: db is not running on any server. See the console for the cause. }
