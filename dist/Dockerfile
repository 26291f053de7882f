# The Synod image. Build it from the root of the repository:
#
#   docker build -f dist/Dockerfile -t synod .
#   buildah build --format docker -f dist/Dockerfile -t synod .     # the OCI format has no health checks
#
# BUILDER needs Rust and a C++ compiler. BASE needs C and C++ libraries at least as new as BUILDER's. Scheduled backups,
# the Compose files and the chart's maintenance mode also need a shell and basic tools such as date, find, rm and sleep.
ARG BUILDER=docker.io/library/rust:1-bookworm
ARG BASE=docker.io/library/debian:bookworm-slim

FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bins \
    && install -D -t /out/usr/local/bin target/release/synod target/release/synodd \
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
