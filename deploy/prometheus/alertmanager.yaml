# Sends every alert to one receiver. Replace the webhook with your own, or with slack_configs, pagerduty_configs or
# email_configs: https://prometheus.io/docs/alerting/latest/configuration/
route:
  receiver: team
  group_by: [alertname, cluster]
  group_wait: 10s

receivers:
  - name: team
    webhook_configs:
      - url: http://127.0.0.1:8898/alerts
