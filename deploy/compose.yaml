# A cluster of three agents on one host, to try prime or as a template. For docker-compose 1.29 and `docker compose`.
#
#   docker build -t prime .
#   docker-compose -f deploy/compose.yaml up -d
#   docker-compose -f deploy/compose.yaml exec agent-1 prime cluster status
#
# They listen on 127.0.0.1:9100, :9110 and :9120 and require a token: docs/docker.md.

x-agent: &agent
  image: ${PRIME_IMAGE:-prime}
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]  # to run tasks as other users, who get none of them
  security_opt: ["no-new-privileges:true"]
  init: true  # reaps processes that tasks leave behind
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    keys:
      condition: service_completed_successfully

x-settings: &settings
  PRIME_HTTP: 0.0.0.0:9100
  PRIME_BIND: 0.0.0.0:9101
  PRIME_JOIN: agent-1:9101,agent-2:9101,agent-3:9101
  PRIME_BOOTSTRAP_EXPECT: "3"
  PRIME_CLUSTER_KEY: /etc/prime/cluster.key
  PRIME_BOOTSTRAP_TOKEN: /etc/prime/bootstrap.token
  PRIME_TOKEN_FILE: /etc/prime/bootstrap.token  # for commands in the containers
  PRIME_EXECUTORS: process
  PRIME_RUN_AS: prime

services:
  keys:  # creates the cluster key and the first token once, keeps them from tasks, and exits
    image: ${PRIME_IMAGE:-prime}
    entrypoint: ["sh", "-ec"]
    command:
      - |
        chown -R 0:0 /etc/prime
        test -e /etc/prime/cluster.key || prime cluster key new --out /etc/prime/cluster.key
        test -e /etc/prime/bootstrap.token || prime token bootstrap --out /etc/prime/bootstrap.token
    volumes: ["keys:/etc/prime"]

  agent-1:
    <<: *agent
    environment: {<<: *settings, PRIME_ADVERTISE: "agent-1:9101"}
    ports: ["127.0.0.1:9100:9100"]
    volumes: ["keys:/etc/prime:ro", "agent-1:/var/lib/prime"]

  agent-2:
    <<: *agent
    environment: {<<: *settings, PRIME_ADVERTISE: "agent-2:9101"}
    ports: ["127.0.0.1:9110:9100"]
    volumes: ["keys:/etc/prime:ro", "agent-2:/var/lib/prime"]

  agent-3:
    <<: *agent
    environment: {<<: *settings, PRIME_ADVERTISE: "agent-3:9101"}
    ports: ["127.0.0.1:9120:9100"]
    volumes: ["keys:/etc/prime:ro", "agent-3:/var/lib/prime"]

volumes:
  keys:
  agent-1:
  agent-2:
  agent-3:
