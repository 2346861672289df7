name: export
schedule: {start_date: "2026-01-01", end_date: "2026-02-01", interval: "0 2 * * *"}
window: {size: 1d, truncate_to: d}
workdir: shared
files: [./export.sh]
secrets: [TOKEN]
artifacts: ["*.csv"]
params:
  shop: {default: berlin, choices: [berlin, paris]}
  full: {type: boolean, default: false}
hooks:
  - {name: shell, instance: fetch, hooktype: pre, config: {SCRIPT: 'echo "$REGION" > source'}}
  - {name: shell, instance: tell, hooktype: post, when: "{{ .params.full }}", config: {SCRIPT: echo done}}
steps:
  extract: {task: shell, config: {SCRIPT: sh export.sh}, env: {SHOP: "{{ .params.shop }}"}, retry: {count: 2}}
  each: {task: shell, after: [extract], for_each: {values: [a, b]}, config: {SCRIPT: "#!/bin/bash\necho $START_DATE $END_DATE"}}
  send: {task: shell, after: [each], approval: {text: "Send?"}}
