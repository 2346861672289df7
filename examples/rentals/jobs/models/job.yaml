version: 3
name: models
description: builds the dbt project once the week is loaded
schedule: {start_date: "2025-06-02", end_date: "2025-06-30", interval: 0 3 * * MON}
behavior: {needs_ticks: latest}  # each run builds all tables anew
dependencies: [{job: load}]
reads: [rentals]
writes: [station_days, station_weeks]
files: [dbt]
task:
  name: dbt
  window: {size: 1w}
  config:
    DIR: dbt
    PACKAGES: dbt-core==1.10.23 {{ .proj.dbt_adapter }}
    URL: "{{ .proj.warehouse }}"
