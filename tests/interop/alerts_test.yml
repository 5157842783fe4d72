# For `promtool test rules`: when the alerts fire.
rule_files: ["{alerts}"]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="callboard-agents", node="web1"}', values: "1x8 0x20"}
      - {series: 'callboard_problems{instance="a", kind="quota", severity="critical"}', values: "0x8 1x80"}
      - {series: 'callboard_problems{instance="a", kind="certificate", severity="warning"}', values: "2x80"}
      - {series: 'callboard_problems{instance="a", kind="maintenance", severity="warning"}', values: "1x80"}
      - {series: 'callboard_problems{instance="a", kind="server_behind", severity="warning"}', values: "0x80"}
      - {series: 'up{job="callboard", instance="a"}', values: "1x8 0x20"}
      - {series: 'callboard_raft_is_leader{instance="a"}', values: "1x8 0x20"}
      - {series: 'callboard_raft_is_leader{instance="b"}', values: "0x40"}
      - {series: 'callboard_client_endpoints{service="web", state="healthy"}', values: "2x8 0x20"}
      - {series: 'callboard_client_endpoints{service="redirected", state="healthy"}', values: "0x30"}
      - {series: 'callboard_client_requests_total{service="web", class="2xx"}', values: "0+90x80"}
      - {series: 'callboard_client_requests_total{service="web", class="error"}', values: "0+10x80"}
      - {series: 'callboard_client_outcomes_total{service="web", outcome="success"}', values: "0+90x80"}
      - {series: 'callboard_client_outcomes_total{service="web", outcome="failure"}', values: "0+10x80"}
      - {series: 'callboard_client_requests_total{service="grpc", class="2xx"}', values: "0+100x80"}
      - {series: 'callboard_client_outcomes_total{service="grpc", outcome="success"}', values: "0+40x80"}
      - {series: 'callboard_client_outcomes_total{service="grpc", outcome="failure"}', values: "0+50x80"}
      - {series: 'callboard_client_outcomes_total{service="grpc", outcome="unanswered"}', values: "0+10x80"}
      - {series: 'callboard_client_calls_total{service="sdk", policy="p"}', values: "0+100x80"}
      - {series: 'callboard_client_calls_failed_total{service="sdk", policy="p", reason="timeout"}', values: "0+4x80"}
      - {series: 'callboard_client_responses_total{service="sdk", policy="p", class="2xx"}', values: "0+92x80"}
      - {series: 'callboard_client_responses_total{service="sdk", policy="p", class="5xx"}', values: "0+4x80"}
    alert_rule_test:
      - eval_time: 4m
        alertname: CallboardProblem
        exp_alerts:
          - exp_labels: {kind: quota, severity: critical}
            exp_annotations:
              summary: "The cluster has a problem of the kind quota."
              action: "callboard doctor and the console's overview have its cause and the next step."
      - eval_time: 16m
        alertname: CallboardWarning
        exp_alerts:
          - exp_labels: {kind: certificate, severity: warning}
            exp_annotations:
              summary: "The cluster has a problem of the kind certificate."
              action: "callboard doctor and the console's overview have its cause and the next step."
      - {eval_time: 4m, alertname: CallboardServerBehind, exp_alerts: []}
      - eval_time: 4m
        alertname: CallboardAgentDown
        exp_alerts:
          - exp_labels: {severity: warning, job: callboard-agents, node: web1}
            exp_annotations:
              summary: "The client agent web1 does not respond."
              action: "Start it. If its host is gone for good: callboard force-leave web1"
      - {eval_time: 1m, alertname: CallboardNoLeader, exp_alerts: []}
      - {eval_time: 1m, alertname: ServiceWithoutEndpoints, exp_alerts: []}
      - eval_time: 4m
        alertname: CallboardNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No control node leads: registrations, locks and writes of keys fail. Reads and calls go on."
              action: "The log of each server names the missing ones; start them. For a lost majority, see cluster.md."
      - eval_time: 4m
        alertname: CallboardNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: callboard, instance: a}
            exp_annotations:
              summary: "The control node a does not answer."
              action: "Look at its log. With three servers, the next failure stops all writes."
      - eval_time: 4m
        alertname: ServiceWithoutEndpoints
        exp_alerts:
          - exp_labels: {severity: critical, service: web}
            exp_annotations:
              summary: "No caller has a healthy endpoint of web."
              action: "The checks of its instances say why: callboard services, or the console."
      - eval_time: 12m
        alertname: CallsFail
        exp_alerts:
          - exp_labels: {severity: warning, service: grpc}
            exp_annotations:
              summary: "60% of the calls to grpc fail."
              action: "The label reason of callboard_client_failures_total (sidecar) or callboard_client_calls_failed_total (SDK)."
          - exp_labels: {severity: warning, service: web}
            exp_annotations:
              summary: "10% of the calls to web fail."
              action: "The label reason of callboard_client_failures_total (sidecar) or callboard_client_calls_failed_total (SDK)."
          - exp_labels: {severity: warning, service: sdk}
            exp_annotations:
              summary: "8% of the calls to sdk fail."
              action: "The label reason of callboard_client_failures_total (sidecar) or callboard_client_calls_failed_total (SDK)."
