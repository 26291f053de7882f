# Three Synod nodes on one machine. From the root of the repository:
#
#   docker build -f dist/Dockerfile -t synod .
#   docker compose -f dist/compose.yaml up --wait
#   docker compose -f dist/compose.yaml exec synod-1 synod status
#
# There is no TLS, so the ports are published on loopback only.
name: synod

x-node: &node
  image: ${SYNOD_IMAGE:-synod}
  environment:
    SYNOD_ID: auto # the entry that matches `hostname`
    SYNOD_CLUSTER: 1=synod-1:7001,2=synod-2:7001,3=synod-3:7001
    SYNOD_REDIS_LISTEN: 0.0.0.0:7201
    SYNOD_ENDPOINTS: synod-1:7001,synod-2:7001,synod-3:7001 # for `synod` inside a container
  healthcheck: # `up --wait` waits until the node serves; the image only checks that it runs
    { test: [CMD, synod, ready], interval: 5s, timeout: 10s, start_period: 10m }
  restart: unless-stopped
  stop_grace_period: 45s # a node repairs damaged files for up to 30 s before it stops
  mem_limit: 1g # the memory quota follows from this
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  synod-1:
    <<: *node
    hostname: synod-1
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201", "127.0.0.1:7401:7401"]
    volumes: ["data-1:/var/lib/synod"]
  synod-2:
    <<: *node
    hostname: synod-2
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201", "127.0.0.1:7402:7401"]
    volumes: ["data-2:/var/lib/synod"]
  synod-3:
    <<: *node
    hostname: synod-3
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201", "127.0.0.1:7403:7401"]
    volumes: ["data-3:/var/lib/synod"]

volumes:
  data-1:
  data-2:
  data-3:
