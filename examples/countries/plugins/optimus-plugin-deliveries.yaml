name: deliveries
description: finds the countries whose orders have arrived
plugintype: hook
hooktype: pre
image: busybox:1.36
entrypoint: |-
  set -e
  cd "$FOLDER"
  list=$(ls ./*.csv | sed 's|./\(.*\).csv|"\1"|' | paste -sd, -)
  echo "{\"countries\": [$list]}" > "$JOB_DIR/out/outputs.json"
