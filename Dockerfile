# The binary `hoard` in a small image, which runs a node: docker build -t hoard:0.1.3 .
# docs/operate/kubernetes.md shows how to run it in Kubernetes.

FROM rust:1.95-slim-bookworm AS build
# jemalloc is built with make, and scripts/licences needs Python.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends make python3 \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# For `hoard version`: --build-arg HOARD_COMMIT=$(git rev-parse --short HEAD)
ARG HOARD_COMMIT
RUN cargo build --release --locked --package scatterhoard --bin hoard
RUN scripts/licences /doc/licences scatterhoard && cp LICENSE-APACHE LICENSE-MIT /doc

# The same Debian as above: the binary needs its C library.
FROM debian:bookworm-slim
# For `hoard import` from a provider.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /src/target/release/hoard /usr/local/bin/hoard
COPY --from=build /doc /usr/share/doc/scatterhoard
# For the state file, by which a node without exclusive name finds its cluster again: a volume here keeps it.
RUN install --directory --owner=10001 --group=10001 /var/lib/hoard
ENV HOARD_STATE_DIR=/var/lib/hoard
USER 10001:10001
# Redis clients that know clusters, any Redis client, HTTP, and other nodes.
EXPOSE 6379 7379 8379 16379/tcp 16379/udp
ENTRYPOINT ["hoard"]
CMD ["node"]
