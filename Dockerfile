# The binary `hoard` in a small image, which runs a node: docker build -t hoard:0.1.7 .
# docs/operate/docker.md shows how to run it, also in place of the image of Redis.

FROM rust:1.100-slim-bookworm AS build
# jemalloc is built with make, scripts/licences needs Python, and scripts/pgo also openssl.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends make openssl python3 rsync \
    && rm -rf /var/lib/apt/lists/*
COPY . /context
WORKDIR /src
# For `hoard version`: --build-arg HOARD_COMMIT=$(git rev-parse --short HEAD)
ARG HOARD_COMMIT
# For a faster hoard from scripts/pgo, as in a release: --build-arg PGO=yes
ARG PGO=no
ARG TARGETARCH
# Cargo compares times, so it would miss the changes of an older checkout: rsync gives each changed file a new time.
# .cargo/config.toml configures jemalloc, also for the large pages of some ARM64 kernels.
# The writer has a separate build, so that the features of its dependencies do not change those of the server.
RUN --mount=type=cache,id=scatterhoard-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=scatterhoard-bookworm-$TARGETARCH,target=/src,sharing=locked \
    rsync --recursive --links --checksum --delete --exclude=/target /context/ . \
    && case "$PGO" in \
        yes) hoard=$(scripts/pgo) ;; \
        no) hoard=target/release/hoard && cargo build --release --locked --package scatterhoard --bin hoard ;; \
        *) echo "PGO must be yes or no" >&2 && false ;; \
    esac \
    && cargo build --release --locked --package scatterhoard-writer --bin hoard-writer \
    && install -D --strip --target-directory /programs "$hoard" target/release/hoard-writer \
    && python3 scripts/licences /doc/licences scatterhoard scatterhoard-writer \
    && install --mode=644 LICENSE-APACHE LICENSE-MIT /doc

# The same Debian as above: the binary needs its C library.
FROM debian:bookworm-slim AS runtime
# The user redis has the id that owns the volumes of Redis. Any user may create files in a new /data.
RUN groupadd --gid 999 redis && useradd --system --uid 999 --gid redis --home-dir /data redis \
    && groupadd --gid 10001 hoard && useradd --no-log-init --uid 10001 --gid hoard --home-dir / hoard \
    && install --directory --owner=redis --group=redis --mode=1777 /data \
    && install --directory --owner=hoard --group=hoard /var/lib/hoard
# Certificates for `hoard import` from a provider, redis-cli for health checks, and setfacl for prepare-data.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends acl ca-certificates redis-tools \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /programs /usr/local/bin
COPY --from=build /doc /usr/share/doc/scatterhoard
COPY --chmod=755 packaging/image /usr/local/bin
# With `sh -c "redis-server …"`, dash would remain the first process, and the node would get no SIGTERM to save its keys.
RUN ln --symbolic --force bash /bin/sh \
    && ln --symbolic redis-server /usr/local/bin/valkey-server \
    && ln --symbolic /usr/bin/redis-cli /usr/local/bin/redis-cli \
    && ln --symbolic /usr/bin/redis-cli /usr/local/bin/valkey-cli
# For the state file, by which a node without exclusive name finds its cluster again: a volume here keeps it.
ENV HOARD_STATE_DIR=/var/lib/hoard
VOLUME /data
# The two Redis ports, HTTP, and other nodes.
EXPOSE 6379 7379 8379 16379/tcp 16379/udp
ENTRYPOINT ["docker-entrypoint.sh"]
# The entry point chooses the default command.
CMD []

# For runAsNonRoot without a user id: --target unprivileged. It cannot take over a volume of Redis.
FROM runtime AS unprivileged
USER 10001:10001

# The last stage is the default.
FROM runtime
