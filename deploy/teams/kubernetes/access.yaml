# An access file for the two teams of this folder: docs/teams.md#kubernetes. ../access.yaml has an example of sign-on.
#
#   prime access apply access.yaml
#
# A namespace that is not listed here can run nothing.
namespaces:
  shop/pay:
    executors: [kubernetes]
    kubernetes: {namespace: prime-pay, service_accounts: [tasks]}
    slots: 8
    unfinished_runs: 5000
    max_priority: 10
    writes: ["bigquery://shop:pay.*"]
  shop/ads:
    executors: [kubernetes]
    kubernetes: {namespace: prime-ads, service_accounts: [tasks]}
    slots: 4
    unfinished_runs: 5000
    max_priority: 10
    writes: ["bigquery://shop:ads.*"]
