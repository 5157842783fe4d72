# Scrapes all control nodes, every sidecar that registers a service, and every application
# that is registered with the tag "metrics".
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: callboard
    static_configs:
      - targets: ["10.0.0.1:8500", "10.0.0.2:8500", "10.0.0.3:8500"]
  - job_name: applications
    consul_sd_configs:
      - server: "10.0.0.1:8500"
        tags: ["metrics"]
    relabel_configs:
      - source_labels: [__meta_consul_service_id]
        target_label: instance
  - job_name: sidecars
    consul_sd_configs:
      - server: "10.0.0.1:8500"
    relabel_configs:
      - source_labels: [__meta_consul_service_metadata_callboard_admin_port]
        regex: .+
        action: keep
      # An admin port on loopback is out of reach, unless the instance is registered on loopback too.
      - source_labels: [__meta_consul_service_metadata_callboard_admin_host]
        regex: '127\..*|::1'
        target_label: __tmp_reach
        replacement: none
      - source_labels: [__address__]
        regex: '(127\..*|\[::1\]|localhost):\d+'
        target_label: __tmp_reach
        replacement: local
      - source_labels: [__tmp_reach]
        regex: none
        action: drop
      # The host of the instance, unless the admin port has an IPv4 or IPv6 address of its own.
      - source_labels: [__address__, __meta_consul_service_metadata_callboard_admin_port]
        regex: '(.+):\d+;(\d+)'
        target_label: __address__
        replacement: "$1:$2"
      - source_labels: [__meta_consul_service_metadata_callboard_admin_host, __meta_consul_service_metadata_callboard_admin_port]
        regex: '([^:]+);(\d+)'
        target_label: __address__
        replacement: "$1:$2"
      - source_labels: [__meta_consul_service_metadata_callboard_admin_host, __meta_consul_service_metadata_callboard_admin_port]
        regex: '(.*:.*);(\d+)'
        target_label: __address__
        replacement: "[$1]:$2"
      # An ID is unique only on its node.
      - source_labels: [__meta_consul_node]
        target_label: node
      - source_labels: [__meta_consul_service_id]
        target_label: instance
