# For `promtool test rules`. A value stands for a minute.
rule_files: [../../deploy/monitoring/alerts.yml]
tests:
  - name: two managers give one alert, which ends with the outage
    interval: 1m
    input_series:
      - { series: 'gossipd_services_state{instance="m1",service="shop",state="down"}', values: 1 1 stale }
      - { series: 'gossipd_services_state{instance="m2",service="shop",state="down"}', values: 1 1 stale }
      - { series: 'gossipd_services_state{instance="m1",service="migration",state="complete"}', values: 1x9 }
      - { series: 'gossipd_services_state{instance="m1",service="big",state="short"}', values: 1x9 }
    alert_rule_test:
      - alertname: GossipdServiceDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, service: shop, state: down }
            exp_annotations:
              summary: Service shop has no task that serves
              description: &reason "'gossipctl status' on a manager gives the reason."
      - { alertname: GossipdServiceDown, eval_time: 3m }
      - { alertname: GossipdServiceShort, eval_time: 4m }
      - alertname: GossipdServiceShort
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, service: big, state: short }
            exp_annotations: { summary: "Service big lacks tasks, or its tasks keep failing", description: *reason }
      - { alertname: GossipdServicesUnknown, eval_time: 9m }
  - name: paused update alerts unless its service is exempt
    interval: 1m
    input_series:
      - { series: 'gossipd_services_update_state{instance="m1",service="shop",state="paused"}', values: 1x3 }
      - { series: 'gossipd_services_update_state{instance="m1",service="web",state="updating"}', values: 1x3 }
      - { series: 'gossipd_services_update_state{instance="m1",service="trial",state="stuck"}', values: 1x3 }
      - { series: 'gossipd_services_state{instance="m1",service="trial",state="exempt"}', values: 1x3 }
    alert_rule_test:
      - alertname: GossipdUpdateFailed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, service: shop, state: paused }
            exp_annotations: { summary: The update of service shop is paused, description: *reason }
  - name: services are unknown when the last manager that knows them is gone
    interval: 1m
    input_series:
      - { series: 'gossipd_services_known{instance="m1"}', values: 0x20 stale }
      - { series: 'gossipd_services_known{instance="m2"}', values: 1x10 stale }
    alert_rule_test:
      - { alertname: GossipdServicesUnknown, eval_time: 10m }
      - alertname: GossipdServicesUnknown
        eval_time: 18m
        exp_alerts: &unknown
          - exp_labels: { severity: warning }
            exp_annotations: { summary: No manager can tell whether the services run, description: Run 'gossipctl status' on the managers. }
      - { alertname: GossipdServicesUnknown, eval_time: 40m, exp_alerts: *unknown }
