# Three Synod nodes on one machine. It needs Compose 2 or later; Debian 12's package docker-compose is too old.
# From the root of the repository:
#
#   docker build -f dist/Dockerfile -t synod .
#   docker compose -f dist/compose.yaml up --wait
#   docker compose -f dist/compose.yaml exec synod-1 synod status
#
# The web UI is then at http://127.0.0.1:7101/. These nodes are for development: they have no users and no TLS, so the
# ports are published on loopback only. compose.password.yaml runs the same nodes secured, with a Redis password.
#
# Node N publishes these ports: 700N for `synod` and the Rust client, 710N for the web UI, 720N for Redis clients, 740N
# for metrics, and 750N for the HTTP API, where the libraries look by default.
#
# Keep these variables in the file .env beside this one, which Compose reads by itself:
#
#   SYNOD_IMAGE              the image; the default is `synod`
#   SYNOD_SETTINGS           the cluster's settings (docs/settings.md), such as 'evict=db=1 limit=shop/:1GiB'. The next `up`
#                            applies those that you have changed, and restarts no node
#   SYNOD_EVICT, SYNOD_REDIS_REDELIVER, SYNOD_REDIS_KEYSPACE_EVENTS
#                            one setting each. They also work before `synod finish-upgrade`, but a change restarts the nodes
#   SYNOD_REDIS_TIMEOUT      how long a Redis command waits for a majority
#   ARCHIVE_DIR              the archive's directory. Create it first, because the archiver cannot write to one that
#                            Docker creates
#   ARCHIVE_KEEP             how far back the archive reaches; the default is 14d
name: synod

x-environment: &environment
  SYNOD_JOIN: synod-1:7001,synod-2:7001,synod-3:7001 # any nodes: a new one need not be listed
  SYNOD_INSECURE: "true" # anyone who reaches a node can read and write all keys
  SYNOD_REDIS_LISTEN: 0.0.0.0:7201
  # The debug port listens on all interfaces, because a published port cannot reach a container's loopback. This gives
  # other containers no new access: port 7001 takes the same commands.
  SYNOD_DEBUG_LISTEN: 0.0.0.0:7101
  SYNOD_DEBUG_ALLOW_REMOTE: "true"
  SYNOD_API_LISTEN: 0.0.0.0:7501 # for the client libraries, and the key browser of the web UI
  SYNOD_INITIAL: settings # once the cluster has its own settings, `init` applies the next three variables
  # An empty variable counts as unset.
  SYNOD_EVICT: ${SYNOD_EVICT:-}
  SYNOD_REDIS_REDELIVER: ${SYNOD_REDIS_REDELIVER:-}
  SYNOD_REDIS_KEYSPACE_EVENTS: ${SYNOD_REDIS_KEYSPACE_EVENTS:-}
  SYNOD_REDIS_TIMEOUT: ${SYNOD_REDIS_TIMEOUT:-}
  SYNOD_ENDPOINTS: synod-1:7001,synod-2:7001,synod-3:7001 # for `synod` inside a container
  TMPDIR: /var/lib/synod # on disk: a copy of a backup in a tmpfs would count towards the memory limit

x-container: &container
  image: ${SYNOD_IMAGE:-synod}
  environment: *environment
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  healthcheck: # `up --wait` waits until the node serves; the image only checks that it runs
    { test: [CMD, synod, ready], interval: 5s, timeout: 10s, start_period: 10m }
  restart: unless-stopped
  stop_grace_period: 45s # a node repairs damaged files for up to 30 s before it stops
  mem_limit: 1g # the memory quota follows from this

x-command: &command
  <<: *container
  healthcheck: { disable: true }
  init: true # as process 1, `synod` would ignore Ctrl-C and SIGTERM

services:
  synod-1:
    <<: *node
    hostname: synod-1
    environment: { <<: *environment, SYNOD_ID: 1 }
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7101:7101", "127.0.0.1:7201:7201", "127.0.0.1:7401:7401", "127.0.0.1:7501:7501"]
    volumes: ["data-1:/var/lib/synod"]
  synod-2:
    <<: *node
    hostname: synod-2
    environment: { <<: *environment, SYNOD_ID: 2 }
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7102:7101", "127.0.0.1:7202:7201", "127.0.0.1:7402:7401", "127.0.0.1:7502:7501"]
    volumes: ["data-2:/var/lib/synod"]
  synod-3:
    <<: *node
    hostname: synod-3
    environment: { <<: *environment, SYNOD_ID: 3 }
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7103:7101", "127.0.0.1:7203:7201", "127.0.0.1:7403:7401", "127.0.0.1:7503:7501"]
    volumes: ["data-3:/var/lib/synod"]

  # Runs at every `up`, but initializes a cluster only once: it records the cluster's id in its own volume. If that volume
  # is lost, it takes the id from the name of the archive's newest subfolder, and fails if it may not look there.
  # Then it applies the users and settings that have changed since its last run, so it takes back no command's change.
  init:
    <<: *command
    environment: { <<: *environment, SETTINGS: "${SYNOD_SETTINGS:-}" }
    entrypoint:
      - sh
      - -ec
      - |
        record=/var/lib/synod/cluster-id
        if [ ! -e $$record ]; then
          cd /archive
          [ ! -e archive ] || cd archive
          for folder in *Z-*-*; do id=$${folder#*-}; done
          if [ -d "$$folder" ]; then
            echo "$${id%-*}" >$$record
            echo "ARCHIVE_DIR has an archive of cluster $${id%-*}. To begin with an empty store, move it away," \
              "and run 'docker compose down --volumes'." >&2
          fi
        fi
        synod init --record=$$record --timeout=10m "$$@"

        set -f
        export SYNOD_TIMEOUT=1m
        if [ -e /etc/synod/users ]; then
          synod user apply /etc/synod/users --if-changed
        elif [ -n "$$FIRST_USER" ]; then
          users=$$(synod user list)
          [ -n "$$users" ] || synod user add $$FIRST_USER
        fi
        # Before `synod finish-upgrade`, this fails, because SYNOD_SETTINGS would have no effect.
        [ -z "$$SETTINGS" ] || synod settings >/dev/null
        synod settings apply --if-changed --yes $$SETTINGS \
          $${SYNOD_EVICT:+"evict=$$SYNOD_EVICT"} \
          $${SYNOD_COUNT_DOWNTIME:+"count-downtime=$$SYNOD_COUNT_DOWNTIME"} \
          $${SYNOD_REDIS_REDELIVER:+"redis-redeliver=$$SYNOD_REDIS_REDELIVER"} \
          $${SYNOD_REDIS_FLUSH:+"redis-flush=$$SYNOD_REDIS_FLUSH"} \
          $${SYNOD_REDIS_SCRIPTS:+"redis-scripts=$$SYNOD_REDIS_SCRIPTS"} \
          $${SYNOD_REDIS_STEPS:+"redis-steps=$$SYNOD_REDIS_STEPS"} \
          $${SYNOD_REDIS_BYTES:+"redis-bytes=$$SYNOD_REDIS_BYTES"} \
          $${SYNOD_REDIS_KEYSPACE_EVENTS:+"redis-keyspace-events=$$SYNOD_REDIS_KEYSPACE_EVENTS"}
      - init
      - 1=synod-1:7001,2=synod-2:7001,3=synod-3:7001
    depends_on: [synod-1, synod-2, synod-3]
    volumes: ["founding:/var/lib/synod", "${ARCHIVE_DIR:-founding}:/archive:ro"]

  # For `run --rm --no-deps client status`. `up` does not start this service, but needs its `depends_on`: `up --wait`
  # accepts the exit of `init` only if another service waits for its completion.
  client:
    <<: *command
    entrypoint: [synod]
    logging: { driver: none } # its output may be a whole backup
    scale: 0
    depends_on:
      init: { condition: service_completed_successfully }

  # For `run --rm data-reader undo --flush --data-dir /var/lib/synod/data`. It has the volume of node 1, but not that
  # node's memory limit. `up` does not start this service.
  data-reader:
    <<: *command
    entrypoint: [synod]
    logging: { driver: none } # its output has keys and values
    scale: 0
    volumes: ["data-1:/var/lib/synod"]

  # Copies the log continuously, so that any moment can be restored. COMPOSE_PROFILES=archive turns it on.
  # It is healthy while it stores files. `docker compose stop` ends it together with the nodes, so it can miss the last
  # writes and exit with code 3.
  archive:
    <<: *command
    profiles: [archive]
    entrypoint: [synod]
    command: archive /var/lib/synod/archive ${ARCHIVE_KEEP:+--keep=}${ARCHIVE_KEEP:-}
    healthcheck: # a subfolder gets a file at least once a minute. Without a check, `up --wait` of Compose 2 fails
      test: [CMD-SHELL, "find /var/lib/synod/archive -maxdepth 1 -name '*Z-*' -mmin -5 | grep -q ."]
      interval: 5s
      start_period: 1m
    restart: unless-stopped
    volumes: &archive ["${ARCHIVE_DIR:-archive}:/var/lib/synod"]

  # For `run --rm archive-reader salvage …`. `up` does not start this service.
  archive-reader:
    <<: *command
    profiles: [archive]
    entrypoint: [synod]
    logging: { driver: none } # its output may be a whole backup
    scale: 0
    volumes: *archive

volumes:
  data-1:
  data-2:
  data-3:
  founding:
  archive:
