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
  - name: crash loop gives one alert, and none beside or after that of a service that is down
    interval: 1m
    input_series:
      - { series: 'gossipd_services_crash_loop{instance="m1",service="slow"}', values: 1 1 1 stale }
      - { series: 'gossipd_services_crash_loop{instance="m2",service="slow"}', values: 1 1 1 stale }
      - { series: 'gossipd_services_crash_loop{instance="m1",service="fast"}', values: 1 1 1 stale }
      - { series: 'gossipd_services_state{instance="m1",service="fast",state="down"}', values: 1 1 stale }
    alert_rule_test:
      - alertname: GossipdServiceCrashLoop
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, service: slow }
            exp_annotations: { summary: All tasks of service slow keep failing soon after their start, description: *reason }
      - { alertname: GossipdServiceCrashLoop, eval_time: 4m }
  - name: service without a usable endpoint gives one alert for all nodes, unless it is out of use on purpose
    interval: 1m
    input_series:
      - { series: 'gossipd_usable_endpoints{instance="m1",service="web"}', values: 0x3 1x3 }
      - { series: 'gossipd_usable_endpoints{instance="w1",service="web"}', values: 0x3 1x3 }
      - { series: 'gossipd_failed_endpoints{instance="m1",service="web"}', values: 2x3 1x3 }
      - { series: 'gossipd_failed_endpoints{instance="w1",service="web"}', values: 2x3 1x3 }
      - { series: 'gossipd_usable_endpoints{instance="m1",service="disabled"}', values: 0x7 }
    alert_rule_test:
      - alertname: GossipdNoUsableEndpoint
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, service: web }
            exp_annotations:
              summary: Service web has no usable endpoint
              description: "'gossipctl endpoint ls --service web' gives the reason."
      - { alertname: GossipdNoUsableEndpoint, eval_time: 5m }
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
  - name: each rule fires with the labels of the cluster that is ill, and not for a healthy cluster of another size
    interval: 1m
    input_series:
      - { series: 'gossipd_members{job="ill",team="i",instance="m1",status="ready"}', values: 3x20 }
      - { series: 'gossipd_members{job="ill",team="i",instance="m2",status="ready"}', values: 2x20 }
      - { series: 'gossipd_cluster_info{job="ill",team="i",instance="m1",cluster_id="ill"}', values: 1x20 }
      - { series: 'gossipd_cluster_info{job="ill",team="i",instance="m2",cluster_id="ill"}', values: 1x20 }
      - { series: 'gossipd_members{job="ill",team="i",instance="m1",status="down"}', values: 1x20 }
      - { series: 'gossipd_findings{job="ill",team="i",instance="m1",severity="problem",code="a"}', values: 1x20 }
      - { series: 'gossipd_findings{job="ill",team="i",instance="m1",severity="warning",code="b"}', values: 1x20 }
      - { series: 'gossipd_usable_endpoints{job="ill",team="i",instance="m1",service="db"}', values: 0x20 }
      - { series: 'gossipd_failed_endpoints{job="ill",team="i",instance="m1",service="db"}', values: 1x20 }
      - { series: 'gossipd_service_gone{job="ill",team="i",instance="m1",service="queue"}', values: 1x20 }
      - { series: 'gossipd_tag_down{job="ill",team="i",instance="m1",service="pg",tag="primary"}', values: 1x20 }
      - { series: 'gossipd_refutations_total{job="ill",team="i",instance="m1"}', values: 0+60x20 }
      - { series: 'gossipd_certificate_expiry_timestamp_seconds{job="ill",team="i",instance="m1"}', values: 86400x20 }
      - { series: 'gossipd_services_task_starts_total{job="ill",team="i",instance="m1",result="failed"}', values: 0+1x20 }
      - { series: 'gossipd_services_mesh_passes_total{job="ill",team="i",instance="m1",result="failed"}', values: 0+1x20 }
      - { series: 'gossipd_services_dns_queries_total{job="ill",team="i",instance="m1",result="failed"}', values: 0+60x20 }
      - { series: 'gossipd_services_state{job="ill",team="i",instance="m1",service="shop",state="down"}', values: 1x20 }
      - { series: 'gossipd_services_state{job="ill",team="i",instance="m1",service="web",state="short"}', values: 1x20 }
      - { series: 'gossipd_services_update_state{job="ill",team="i",instance="m1",service="shop",state="paused"}', values: 1x20 }
      - { series: 'gossipd_services_crash_loop{job="ill",team="i",instance="m1",service="web"}', values: 1x20 }
      - { series: 'gossipd_services_known{job="ill",team="i",instance="m1"}', values: 0x20 }
      - { series: 'gossipd_members{job="healthy",team="h",instance="m1",status="ready"}', values: 2x20 }
      - { series: 'gossipd_members{job="healthy",team="h",instance="m2",status="ready"}', values: 2x20 }
      - { series: 'gossipd_members{job="healthy",team="h",instance="m1",status="down"}', values: 0x20 }
      - { series: 'gossipd_findings{job="healthy",team="h",instance="m1",severity="problem",code="a"}', values: 0x20 }
      - { series: 'gossipd_findings{job="healthy",team="h",instance="m1",severity="warning",code="b"}', values: 0x20 }
      - { series: 'gossipd_usable_endpoints{job="healthy",team="h",instance="m1",service="db"}', values: 1x20 }
      - { series: 'gossipd_failed_endpoints{job="healthy",team="h",instance="m1",service="db"}', values: 1x20 }
      - { series: 'gossipd_refutations_total{job="healthy",team="h",instance="m1"}', values: 0x20 }
      - { series: 'gossipd_certificate_expiry_timestamp_seconds{job="healthy",team="h",instance="m1"}', values: 8640000x20 }
      - { series: 'gossipd_services_task_starts_total{job="healthy",team="h",instance="m1",result="failed"}', values: 0x20 }
      - { series: 'gossipd_services_mesh_passes_total{job="healthy",team="h",instance="m1",result="failed"}', values: 0x20 }
      - { series: 'gossipd_services_dns_queries_total{job="healthy",team="h",instance="m1",result="failed"}', values: 0x20 }
      - { series: 'gossipd_services_state{job="healthy",team="h",instance="m1",service="shop",state="exempt"}', values: 1x20 }
      - { series: 'gossipd_services_update_state{job="healthy",team="h",instance="m1",service="shop",state="paused"}', values: 1x20 }
      - { series: 'gossipd_services_known{job="healthy",team="h",instance="m1"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, job, team) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="GossipdProblem",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdWarning",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdNodeDown",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdMembersDiffer",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdNoUsableEndpoint",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdServiceGone",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdTagDown",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdFalseSuspicions",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdCertificateExpires",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdTasksFailToStart",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdMeshFails",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdContainerQueriesFail",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdServiceDown",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdServiceCrashLoop",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdServiceShort",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdUpdateFailed",job="ill",team="i"}', value: 1 }
          - { labels: '{alertname="GossipdServicesUnknown",job="ill",team="i"}', value: 1 }
  - name: members differ between zones, and not between healthy clusters with the same labels
    interval: 1m
    input_series:
      - { series: 'gossipd_members{job="all",zone="a",instance="m1",status="ready"}', values: 3x9 }
      - { series: 'gossipd_cluster_info{job="all",zone="a",instance="m1",cluster_id="ill"}', values: 1x9 }
      - { series: 'gossipd_members{job="all",zone="b",instance="m2",status="ready"}', values: 2x9 }
      - { series: 'gossipd_cluster_info{job="all",zone="b",instance="m2",cluster_id="ill"}', values: 1x9 }
      - { series: 'gossipd_members{job="all",zone="a",instance="m3",status="ready"}', values: 5x9 }
      - { series: 'gossipd_cluster_info{job="all",zone="a",instance="m3",cluster_id="five"}', values: 1x9 }
      - { series: 'gossipd_members{job="all",zone="b",instance="m4",status="ready"}', values: 5x9 }
      - { series: 'gossipd_cluster_info{job="all",zone="b",instance="m4",cluster_id="five"}', values: 1x9 }
      - { series: 'gossipd_members{job="all",zone="a",instance="m5",status="ready"}', values: 1x9 }
      - { series: 'gossipd_cluster_info{job="all",zone="a",instance="m5",cluster_id="one"}', values: 1x9 }
    promql_expr_test:
      - expr: count by (cluster_id, zone) (ALERTS{alertname="GossipdMembersDiffer",alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{cluster_id="ill",zone="a"}', value: 1 }
          - { labels: '{cluster_id="ill",zone="b"}', value: 1 }
