# The Synod image. Build it from the root of the repository:
#
#   docker build -f dist/Dockerfile -t synod .
#   buildah build --format docker -f dist/Dockerfile -t synod .     # the OCI format has no health checks
#
# Podman needs `--format docker` too.
#
# The image runs as user 65532, who must own a mounted directory. The data is in /var/lib/synod/data, and the root file
# system may be read-only. The memory quota follows from the container's memory limit.
#
# The node listens on all IPv4 addresses: on 7001 for clients and other nodes, and on 7401 for metrics and health
# checks. SYNOD_API_LISTEN=0.0.0.0:7501 turns the HTTP API on. The debug port, which serves the web UI, is reachable
# only inside the container. If all containers get the same flags, each node can take its id from its host name: see
# `--id` in `synodd --help`. The health check tests only that this node is running.
#
# These addresses are beyond loopback, so the node starts only with TLS, or with SYNOD_INSECURE=true.
#
# BUILDER needs Rust and a C++ compiler. BASE needs C and C++ libraries at least as new as BUILDER's. Scheduled backups,
# the Compose files and the chart's maintenance mode also need a shell and basic tools such as date, find, rm and sleep.
ARG BUILDER=docker.io/library/rust:1.100-bookworm
ARG BASE=docker.io/library/debian:bookworm-slim

FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bins \
    && install -D -t /out/usr/local/bin target/release/synod target/release/synodd target/release/synod-lab \
    && install -D -t /out/usr/local/share/synod dist/scheduled-backup \
    && install -D -m 644 -t /out/usr/local/share/doc/synod LICENSE dist/THIRD-PARTY-NOTICES \
    && install -d /state/synod

FROM ${BASE}
LABEL org.opencontainers.image.title="Synod" \
      org.opencontainers.image.description="A replicated key-value store on Multi-Paxos" \
      org.opencontainers.image.licenses="MIT"
COPY --from=build /out/usr/local/ /usr/local/
# A new volume takes the owner of this directory.
COPY --from=build --chown=65532:65532 /state/ /var/lib/
USER 65532:65532
# The data is in a subdirectory of the volume, so that a damaged directory can be moved aside.
ENV SYNOD_DATA_DIR=/var/lib/synod/data \
    SYNOD_LISTEN=0.0.0.0:7001 \
    SYNOD_HTTP_LISTEN=0.0.0.0:7401
VOLUME /var/lib/synod
EXPOSE 7001 7401
# Not readiness, which needs peers: Swarm publishes the names of healthy containers only, and replaces the others.
HEALTHCHECK --interval=5s --timeout=10s --start-period=10m CMD ["synod", "ready", "--live"]
CMD ["synodd"]
