# A job of some seconds, for scripts/demo.
version: 2
name: demo.patience
owner: demo
task:
  name: shell
  executor: process
  config:
    SCRIPT: |
      set -e
      echo "attempt $PRIME_ATTEMPT begins"
      sleep 5
      echo "attempt $PRIME_ATTEMPT ends"
