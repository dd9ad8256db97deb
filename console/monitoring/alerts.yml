# Alert rules for Havre. They expect the job name and the `cluster` label from prometheus.yml.
groups:
  - name: havre
    rules:
      - alert: HavreRunsTwice
        expr: >-
          max by (cluster, module) (havre_verdict{protection="runs_twice"}) == 1
          or count by (cluster, module) (havre_module_state{state=~"ALONE|PRIM"} == 1) > 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.module }} is running on both servers (split brain). Repair the network, then choose which data to keep."
      - alert: HavreNotRunning
        expr: max by (cluster, module) (havre_serving) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.module }} is not running on any server. See the console for the cause."
      - alert: HavreNeedsPerson
        expr: >-
          max by (cluster, module) (havre_verdict_needs_person) == 1
          unless max by (cluster, module) (havre_serving) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.module }} is not protected. See the console for the remedy."
      - alert: HavreLongUnprotected
        expr: >-
          max by (cluster, module) (havre_verdict{protection="unprotected"}) == 1
          and count by (cluster, module) (havre_peer_heard)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.module }} has run without protection for an hour."
      - alert: HavreApplicationStarted
        expr: increase(havre_application_starts_total[10m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.module }} was started on {{ $labels.instance }}. See the history."
      - alert: HavreServerDown
        expr: up{job="havre"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped. Check the server and the account."
      - alert: HavreNetworkLost
        expr: havre_link_up == 0 and ignoring (network) havre_peer_heard == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives no heartbeats on {{ $labels.network }}."
      - alert: HavreWitnessSilent
        expr: havre_witness_answers == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The witness is not responding to {{ $labels.instance }}."
      - alert: HavreChecksOff
        expr: havre_checks_enabled == 0
        for: 4h
        labels: { severity: warning }
        annotations:
          summary: "Checks of {{ $labels.module }} are still disabled on {{ $labels.instance }}."
      - alert: HavreCertificateEnds
        expr: havre_certificate_end_timestamp_seconds - time() < 21 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Renew the {{ $labels.certificate }} certificate of {{ $labels.instance }}."
      - alert: HavreAlarmsFail
        expr: increase(havre_alarm_failures_total[30m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} failed to send an alarm to {{ $labels.receiver }}."
