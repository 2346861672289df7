version: 3
name: load
description: loads the rentals of yesterday
schedule: {start_date: "2025-05-31", end_date: "2025-06-30", interval: 0 2 * * *}
behavior: {needs_ticks: all}  # each run loads its own day, so a repair may run an older one
files: [lib, exports, ./extract.py]
task:
  name: sql
  window: {size: 1d}
  config:
    URL: "{{ .proj.warehouse }}"
    TABLE: rentals
hooks:
  - name: python
    instance: extract
    hooktype: pre
    config:
      FILE: extract.py
      URL: "{{ .proj.warehouse }}"
      DAY: "{{ .DSTART | Date }}"
