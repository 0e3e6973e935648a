# Prometheus config for a Vltava cluster with TLS and authentication. Create a user for it:
#
#   vltava users create prometheus
#   vltava acls add --allow prometheus --operation describe --cluster --topic '*' --group '*'
#
# Copy this file, vltava-alerts.yml and the cluster's ca.pem to /etc/prometheus. Save the user's password there in a file
# named `password` that only Prometheus can read. Enter every node's HTTP address below.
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
    scheme: https
    tls_config: {ca_file: ca.pem}
    basic_auth: {username: prometheus, password_file: password}
    static_configs:
      - targets: ["10.0.0.1:8092", "10.0.0.2:8092", "10.0.0.3:8092"]
        labels: {cluster: main}
