# The nodes of compose.yaml, with a Redis password. Use this file instead of that one, and keep both in one directory:
#
#   export COMPOSE_FILE=dist/compose.password.yaml REDIS_PASSWORD=…
#   docker compose up --wait
#   docker compose run --rm --no-deps client status
#
# Redis clients need only the password, which has the rights `write` and `monitor`. All other access to the data needs
# TLS and a user. Each node has only its own key, which does not work for a client. So run `synod` through the service
# `client`, which is an admin, and not with `exec`.
#
# You can choose the password yourself, as REDIS_PASSWORD in .env. Put it in single quotes if it contains a dollar sign,
# a hash sign or spaces. In a URL, percent-encode its special characters, such as %23 for #. To change it, edit .env and
# run `up` again. Anyone who may use Docker on the machine can read it with `docker inspect`.
#
# The project and its data volumes have names of their own, so that compose.yaml cannot start this data without the
# password, not even under the same project name. To move data from one cluster to the other, take a backup, run `down`,
# switch the file, and restore.
#
# If your own file includes this one, let your application depend on `init` as well as on a node. Otherwise a first
# `docker compose run` of the application would wait for a cluster that nothing initializes.
name: synod-password

x-tls: &tls
  SYNOD_TLS_CA: /etc/synod/ca.crt
  SYNOD_TLS_CERT: /etc/synod/tls.crt
  SYNOD_TLS_KEY: /etc/synod/tls.key

x-node: &node
  environment:
    <<: *tls
    SYNOD_INSECURE: "" # clears the value of compose.yaml
    SYNOD_REDIS_PLAINTEXT: "true"
    SYNOD_REDIS_PASSWORD: ${REDIS_PASSWORD:?set REDIS_PASSWORD}
  # Until `synod finish-upgrade`, a cluster of 0.14.0 has its users only in this file. A new cluster has no such file.
  command: [sh, -c, "[ ! -e /etc/synod/users ] || export SYNOD_USERS=/etc/synod/users; exec synodd"]
  depends_on: &credentials
    credentials: { condition: service_completed_successfully }

x-admin: &admin
  environment: *tls
  volumes: ["tls-admin:/etc/synod:ro"]

services:
  synod-1:
    <<: *node
    extends: { file: compose.yaml, service: synod-1 }
    volumes: ["secured-data-1:/var/lib/synod", "tls-1:/etc/synod:ro"]
  synod-2:
    <<: *node
    extends: { file: compose.yaml, service: synod-2 }
    volumes: ["secured-data-2:/var/lib/synod", "tls-2:/etc/synod:ro"]
  synod-3:
    <<: *node
    extends: { file: compose.yaml, service: synod-3 }
    volumes: ["secured-data-3:/var/lib/synod", "tls-3:/etc/synod:ro"]
  init:
    <<: *admin
    extends: { file: compose.yaml, service: init }
    environment: { <<: *tls, FIRST_USER: default write monitor --no-secret } # the user of the Redis password
  client:
    <<: *admin
    extends: { file: compose.yaml, service: client }
  data-reader:
    extends: { file: compose.yaml, service: data-reader }
    environment: *tls
    volumes: ["secured-data-1:/var/lib/synod", "tls-admin:/etc/synod:ro"]
  archive:
    <<: *admin
    extends: { file: compose.yaml, service: archive }
    depends_on: *credentials
  archive-reader:
    <<: *admin
    extends: { file: compose.yaml, service: archive-reader }

  # Runs at every `up`. It creates the certificates that are missing, and gives each volume under /out its own
  # key. Any arguments are a `synod` command that changes them first, as in `run --rm credentials certs renew`.
  # No running container mounts `ca`, so a prune can delete that volume. The next `up` then replaces the CA, and may fail
  # once, unless you restore your copy of the volume first. A users file is taken from a node's copy in that case.
  credentials:
    image: ${SYNOD_IMAGE:-synod}
    network_mode: none
    read_only: true
    user: "0" # a new volume belongs to root, unless the image has a directory at its mount point
    cap_drop: [ALL]
    cap_add: [CHOWN]
    healthcheck: { disable: true }
    logging: { driver: none } # its output may be a secret; `run --rm credentials` shows any error
    volumes:
      - ca:/ca
      - tls-admin:/out/user-admin
      - tls-1:/out/node-1
      - tls-2:/out/node-2
      - tls-3:/out/node-3
    working_dir: /ca
    entrypoint:
      - sh
      - -ec
      - |
        [ -e certs ] || synod certs init --nodes 1=synod-1:7001,2=synod-2:7001,3=synod-3:7001 >/dev/null
        [ -s users ] || [ ! -e /out/node-1/users ] || cp /out/node-1/users users
        [ ! -e users ] || chmod 644 users
        [ $$# = 0 ] || synod "$$@"
        for volume in /out/*; do
          holder=certs/$${volume#/out/}
          id=$${volume#/out/node-}
          [ -e $$holder ] || synod certs node $$id=synod-$$id:7001
          for file in $$holder/ca.crt $$holder/tls.crt $$holder/tls.key users; do
            [ $$file != users ] || [ -e users ] || continue
            copy=$$volume/$${file##*/}
            cp -f $$file $$copy.new
            sync $$copy.new
            chown 65532:65532 $$copy.new
            mv -f $$copy.new $$copy
          done
        done
        echo 'The certificates are in all volumes. Running nodes load them within 10 s.' >&2
      - credentials

volumes:
  secured-data-1:
  secured-data-2:
  secured-data-3:
  founding:
  archive:
  ca:
  tls-admin:
  tls-1:
  tls-2:
  tls-3:
