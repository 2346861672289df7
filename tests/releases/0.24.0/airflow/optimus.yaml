version: 1
project:
  name: dags-24
  config:
    scheduler: external
namespaces:
  - name: main
    airflow:
      dags: dags
      requirements: requirements.txt
      mounts:
        /opt/airflow/airflow.cfg: settings/local.cfg
        /opt/airflow/dags: dags
      keep: []
