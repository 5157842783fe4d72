# Scrapes the servers, client agents and sidecars of one datacenter, and the applications with the tag "metrics".
# `callboard init -prometheus` writes this file with the addresses of your servers, and the files that it names.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: callboard
    scheme: https
    # In http_sd_configs, Prometheus 2.42 has no default for the type.
    authorization: &token {type: Bearer, credentials_file: callboard.token}
    tls_config: &tls {ca_file: callboard-ca.pem}
    static_configs:
      - targets:
          - "10.0.0.1:8501"
          - "10.0.0.2:8501"
          - "10.0.0.3:8501"
  # Every server is asked for the other targets, so that any of them may fail. Prometheus merges equal targets.
  - job_name: callboard-agents
    scheme: https
    authorization: *token
    tls_config: *tls
    http_sd_configs:
      - {url: "https://10.0.0.1:8501/v1/prometheus/agents?port=8501", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.2:8501/v1/prometheus/agents?port=8501", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.3:8501/v1/prometheus/agents?port=8501", authorization: *token, tls_config: *tls, refresh_interval: 15s}
  - job_name: sidecars
    http_sd_configs:
      - {url: "https://10.0.0.1:8501/v1/prometheus/sidecars?stale", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.2:8501/v1/prometheus/sidecars?stale", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.3:8501/v1/prometheus/sidecars?stale", authorization: *token, tls_config: *tls, refresh_interval: 15s}
  - job_name: applications
    http_sd_configs:
      - {url: "https://10.0.0.1:8501/v1/prometheus/services?stale&tag=metrics", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.2:8501/v1/prometheus/services?stale&tag=metrics", authorization: *token, tls_config: *tls, refresh_interval: 15s}
      - {url: "https://10.0.0.3:8501/v1/prometheus/services?stale&tag=metrics", authorization: *token, tls_config: *tls, refresh_interval: 15s}
