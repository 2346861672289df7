version: 3
name: site
owner: tests
files: [./main.py]
task: {name: python, config: {PASSWORD: "{{ .secret.SCHEMA }}"}}
