# Prometheus config for a Vltava cluster without TLS. For a secured cluster, use prometheus-tls.yml.
# Copy this file and vltava-alerts.yml to /etc/prometheus, and enter every node's HTTP address below.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - vltava-alerts.yml

# Without an Alertmanager, alerts are only shown on the server's own pages.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["127.0.0.1:9093"]

scrape_configs:
  # The alerts and the dashboard need a job name that starts with `vltava`, and a `cluster` label.
  - job_name: vltava
    static_configs:
      - targets: ["10.0.0.1:8092", "10.0.0.2:8092", "10.0.0.3:8092"]
        labels: {cluster: main}
