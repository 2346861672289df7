name: inbox
trigger: {files: {pattern: "s3://shop/inbox/*.csv", ordered: true}}
labels: {team: data}
env: {FILE: "{{ .params.event.path }}", AWS_REGION: eu-west-1}
secrets: [AWS_SECRET_ACCESS_KEY]
behavior: {notify: [{on: problem, channels: ["mail://data@example.com"]}]}
task: {name: shell, config: {SCRIPT: 'echo "$FILE"'}}
