# One pipeline for every customer, with made-up orders for 1 and 2 March 2026. With `prime dev` running:
#   prime job run discover --wait
#   prime backfill --from 2026-03-01 --to 2026-03-02 --except discover --yes --wait
#   prime run logs total
version: 1
project:
  name: customers
  config:
    executor: process
namespaces:
  - name: billing
    job:
      path: jobs
