version: 3
owner: data
env: {REGION: "{{ .GLOBAL__REGION }}"}
