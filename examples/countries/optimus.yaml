# A sensor, a mapped task and a deferred one, without Airflow. Everything runs as local processes.
version: 1
project:
  name: countries
  config:
    executor: process
  variables:
    inbox: /tmp/countries
namespaces:
  - name: sales
    job: {path: jobs}
