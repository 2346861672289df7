name: image
schedule: {after: export}
volumes: ["archive:/archive"]
dependencies: [{command: {name: ready, run: test -e /drop/ready}}]
task: {name: container, config: {IMAGE: "alpine:3", SCRIPT: ls /archive}}
