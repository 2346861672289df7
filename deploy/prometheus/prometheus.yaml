# Scrapes the agents of one cluster with a token of the role viewer:
#   prime token new prometheus --role viewer --out /etc/prometheus/prime-token     (must be readable by Prometheus)
# `authorization` is not needed for agents with --metrics-open, or on loopback without tokens.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - "*alerts.yaml" # alerts.yaml, and problem-alerts.yaml if you install it

alerting:
  alertmanagers:
    - static_configs:
        - targets: [localhost:9093]

scrape_configs:
  - job_name: prime # alerts and the dashboard use this name
    # For agents with a certificate. Without ca_file, Prometheus uses the system's CAs.
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/prime-ca.crt}
    authorization:
      credentials_file: /etc/prometheus/prime-token
    static_configs:
      - targets: [10.0.0.1:9100, 10.0.0.2:9100, 10.0.0.3:9100]
        labels:
          cluster: main # distinguishes clusters in alerts
