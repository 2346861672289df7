# An access file for two teams whose tasks are local processes, under systemd or Compose: docs/teams.md.
#
#   prime access apply access.yaml
#
# A namespace that is not listed here can run nothing.
namespaces:
  shop/pay:
    executors: [process]
    run_as: "61001"  # an account, or a user id that nothing else uses on any host
    slots: 8
    unfinished_runs: 5000
    max_priority: 10
    writes: ["bigquery://shop:pay.*"]
  shop/ads:
    executors: [process]
    run_as: "61002"
    slots: 4
    unfinished_runs: 5000
    max_priority: 10
    writes: ["bigquery://shop:ads.*"]

# For single sign-on, enter your providers and remove the comment signs.
# issuers:
#   staff: {url: "https://id.example.com", client_id: prime, redirects: ["https://prime.example.com/ui/login"]}
#   ci: {url: "https://ci.example.com", audience: prime-prod}
# bindings:
#   - {issuer: staff, claims: {groups: pay}, grants: [operator@shop/pay]}
#   - {issuer: staff, claims: {groups: ads}, grants: [operator@shop/ads]}
#   - {issuer: ci, claims: {repository_id: "42", ref: refs/heads/main, event_name: push}, grants: [user@shop/pay]}
