version: 1
host: http://127.0.0.1:9100
project:
  name: shop-pipeline
  config:
    executor: process
    # How often an http dependency is asked for until it is met; 15 minutes where nothing is said.
    dependency.poke_interval: 1s
  variables:
    # Where the jobs leave what they make, on a host or a disk that all agents share.
    out: /tmp/prime-pipeline
    # Answered with 2xx once the day's rates are there.
    rates_url: http://127.0.0.1:8899/rates
namespaces:
  - name: daily
    job:
      path: jobs
