version: 3
name: script
owner: tests
files: [./main.py, ./data]
task: {name: python, config: {COUNTRY: de}}
