groups:
  - name: callboard
    rules:
      - alert: CallboardProblem
        expr: max by (kind, severity) (callboard_problems{severity="critical"}) > 0
        for: 1m
        annotations: &problem
          summary: "The cluster has a problem of the kind {{ $labels.kind }}."
          action: "callboard doctor and the console's overview have its cause and the next step."
      - alert: CallboardWarning
        expr: max by (kind, severity) (callboard_problems{severity="warning", kind!~"maintenance|server_behind"}) > 0
        for: 15m
        annotations: *problem
      - alert: CallboardNodeDown
        expr: up{job="callboard"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The control node {{ $labels.instance }} does not answer."
          action: "Look at its log. With three servers, the next failure stops all writes."
      - alert: CallboardAgentDown
        expr: up{job="callboard-agents"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The client agent {{ $labels.node }} does not respond."
          action: "Start it. If its host is gone for good: callboard force-leave {{ $labels.node }}"
      - alert: CallboardNoLeader
        # One server that is cut off reports the problem "leader" too, although the others have one.
        expr: max(callboard_raft_is_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No control node leads: registrations, locks and writes of keys fail. Reads and calls go on."
          action: "The log of each server names the missing ones; start them. For a lost majority, see cluster.md."
      - alert: CallboardServerBehind
        expr: max(callboard_problems{kind="server_behind"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A server does not keep up with the leader."
          action: "callboard status names it. Look at its disk and its network. It cannot replace another server now."
      - alert: CallboardRequestsFail
        expr: sum by (instance) (rate(callboard_http_requests_total{code="5xx", route!="/v1/status/ready"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers requests with errors."
          action: "Look at its log, and at callboard_http_requests_total for the routes."
  - name: callers
    rules:
      - alert: ServiceWithoutEndpoints
        # A service that is redirected, stands by or is not called needs no endpoint.
        expr: >
          max by (service) (callboard_client_endpoints{state="healthy"}) == 0
          and (sum by (service) (rate(callboard_client_requests_total{class="error"}[2m])) > 0
          or sum by (service) (rate(callboard_client_failures_total[2m])) > 0
          or sum by (service) (rate(callboard_client_calls_failed_total[2m])) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No caller has a healthy endpoint of {{ $labels.service }}."
          action: "The checks of its instances say why: callboard services, or the console."
      - alert: CallsFail
        # Only outcomes include failed gRPC calls and abandoned requests.
        # The SDK counts a call either as failed or as a response. Their labels differ, so the inner "or" keeps both.
        expr: >
          sum by (service) (rate(callboard_client_outcomes_total{outcome!="success"}[5m]))
          / sum by (service) (rate(callboard_client_outcomes_total[5m])) > 0.05
          or sum by (service) (rate(callboard_client_calls_failed_total[5m])
          or rate(callboard_client_responses_total{class="5xx"}[5m]))
          / sum by (service) (rate(callboard_client_calls_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to {{ $labels.service }} fail."
          action: "The label reason of callboard_client_failures_total (sidecar) or callboard_client_calls_failed_total (SDK)."
      - alert: CatalogOutdated
        expr: callboard_client_snapshot_age_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had no news of {{ $labels.service }} for {{ $value | humanizeDuration }}."
          action: "It calls the last known endpoints. Check its way to a control node, and its token."
