# Alert rules for Prometheus. They use the metrics of gossipd (metrics.listen); docs/monitoring.md explains the findings.
# Each rule keeps the labels of your targets. For several clusters, give each a job or a label of its own.
# If further labels differ between the nodes of one cluster, such as a zone, an alert about the cluster comes once for each value.
groups:
  - name: gossipd
    rules:
      - alert: GossipdProblem
        expr: gossipd_findings{severity="problem"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: "Run 'gossipctl status' there: it says what to do."
      - alert: GossipdWarning
        expr: gossipd_findings{severity="warning"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: "Run 'gossipctl status' there: it says what to do."
      - alert: GossipdNodeDown
        # The largest number that a node reports: an isolated node reports none.
        expr: max without (instance, node, status) (gossipd_members{status="down"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes of the cluster are down"
          description: "'gossipctl members --filter status=down' lists them."
      - alert: GossipdMembersDiffer
        # Compares the nodes with one cluster id, whatever labels their targets have.
        expr: >
          max without (instance, node, status) (
            gossipd_members{status="ready"} * ignoring (status, cluster_id) group_left (cluster_id) gossipd_cluster_info
          )
          and on (cluster_id) (
            max by (cluster_id) (gossipd_members{status="ready"} * ignoring (status, cluster_id) group_left (cluster_id) gossipd_cluster_info)
            != min by (cluster_id) (gossipd_members{status="ready"} * ignoring (status, cluster_id) group_left (cluster_id) gossipd_cluster_info)
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Nodes list different numbers of ready members"
          description: "The network may be partitioned. Run 'gossipctl doctor' on both sides."
      - alert: GossipdNoUsableEndpoint
        # A service that is disabled, drained or just starting has no failed endpoint. Tasks of the services agent have GossipdServiceDown.
        expr: >
          max without (instance, node) (gossipd_usable_endpoints) == 0
          and max without (instance, node) (gossipd_failed_endpoints) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} has no usable endpoint"
          description: "'gossipctl endpoint ls --service {{ $labels.service }}' gives the reason."
      - alert: GossipdServiceGone
        # It lasts a day, or until the service has an endpoint again. A clean exit or a planned removal does not trigger it.
        expr: max without (instance, node) (gossipd_service_gone) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The last endpoint of service {{ $labels.service }} has ended"
          description: "'gossipctl status' names its node."
      - alert: GossipdTagDown
        # The service has usable endpoints, but a name such as primary.pg has lost its last one.
        expr: max without (instance, node) (gossipd_tag_down) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.tag }}.{{ $labels.service }} has no usable endpoint"
          description: "'gossipctl endpoint ls --service {{ $labels.service }}' gives the reason."
      - alert: GossipdFalseSuspicions
        expr: rate(gossipd_refutations_total[10m]) > 0.02
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is often suspected although it works"
          description: "It lacks CPU time, or its network loses packets."
      - alert: GossipdCertificateExpires
        expr: gossipd_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in less than a week"
          description: "Renewal has failed for weeks. 'gossipctl status' gives the reason."
      - alert: GossipdTasksFailToStart
        expr: increase(gossipd_services_task_starts_total{result="failed"}[10m]) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Tasks keep failing to start on {{ $labels.instance }}"
          description: "'docker service ps SERVICE' has their errors."
      - alert: GossipdMeshFails
        expr: rate(gossipd_services_mesh_passes_total{result="failed"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The services agent cannot set up the network of {{ $labels.instance }}"
          description: "Its log names the step: journalctl -u gossipd-services."
      - alert: GossipdContainerQueriesFail
        expr: rate(gossipd_services_dns_queries_total{result=~"failed|dropped"}[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "DNS queries of containers on {{ $labels.instance }} get no answer"
          description: "Check the name servers of that machine."
  # These need --metrics-listen of the services agents on the managers. Each manager reports each service, so the rules drop the instance.
  - name: gossipd-services
    rules:
      - alert: GossipdServiceDown
        # The agent has waited for a minute already.
        expr: max without (instance, node) (gossipd_services_state{state="down"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} has no task that serves"
          description: "'gossipctl status' on a manager gives the reason."
      - alert: GossipdServiceCrashLoop
        # Its tasks serve for some seconds after each start, so the service is not down.
        expr: >
          max without (instance, node) (gossipd_services_crash_loop) == 1
          unless max without (instance, node, state) (max_over_time(gossipd_services_state{state="down"}[2m]))
        labels: { severity: critical }
        annotations:
          summary: "All tasks of service {{ $labels.service }} keep failing soon after their start"
          description: "'gossipctl status' on a manager gives the reason."
      - alert: GossipdServiceShort
        expr: max without (instance, node) (gossipd_services_state{state="short"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.service }} lacks tasks, or its tasks keep failing"
          description: "'gossipctl status' on a manager gives the reason."
      - alert: GossipdUpdateFailed
        expr: >
          max without (instance, node) (
            gossipd_services_update_state{state=~"paused|stuck|rolled-back"} unless ignoring (state) gossipd_services_state{state="exempt"}
          ) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The update of service {{ $labels.service }} is {{ $labels.state }}"
          description: "'gossipctl status' on a manager gives the reason."
      - alert: GossipdServicesUnknown
        # Also if the agents of all managers have stopped answering within the last day.
        expr: >
          max without (instance, node) (max_over_time(gossipd_services_known[1d]))
          unless max without (instance, node) (gossipd_services_known) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No manager can tell whether the services run"
          description: "Run 'gossipctl status' on the managers."
