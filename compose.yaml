# Three nodes on one machine, which act as a single Redis. docs/operate/docker.md has the details.
#
#   docker compose up --detach
#   export REDISCLI_AUTH=$(docker compose exec -T n1 cat /etc/hoard/password)
#   redis-cli set greeting hello
#   docker compose exec -e HOARD_REQUIREPASS="$REDISCLI_AUTH" n1 hoard shard 1

x-image: &image
  image: hoard:0.1.7
  # It is built here. An image of this name in a registry is not ours.
  pull_policy: never
  # The image declares a volume here, which only `redis-server` uses. Without this, each `down` would leave an anonymous one.
  tmpfs: [/data]

x-node: &node
  <<: *image
  user: "10001:10001"
  environment:
    HOARD_STANDALONE: "yes"
    HOARD_ANY_KEY: 0.0.0.0:6379
    # These aliases exist only on the default network, so the nodes stay there if you add another one.
    HOARD_JOIN: n1-peer:16379,n2-peer:16379,n3-peer:16379
    # A node proves the end of the last one with its name, also at a new address. The lock in its volume keeps out a second one.
    HOARD_EXCLUSIVE_NAME: "yes"
    HOARD_CONFIG: /etc/hoard/hoard.toml
    HOARD_SECRET_FILE: /etc/hoard/peers
    HOARD_DATA_DIR: /var/lib/hoard/data
    # All nodes fail together with their machine.
    HOARD_FSYNC: always
    HOARD_MIN_REPLICAS: "2"
    HOARD_LEAVE_TIMEOUT: 10s
  depends_on:
    secrets: {condition: service_completed_successfully}
  healthcheck:
    # Only this node: `hoard ready` also fails while another one is down. The image has no curl.
    test:
      - CMD-SHELL
      - exec 3<>/dev/tcp/127.0.0.1/8379 && printf 'GET /ready HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3 | grep ' 200 '
    interval: 5s
    start_period: 2m
  restart: unless-stopped
  stop_grace_period: 1m

services:
  # Creates the password of clients and the secret of the nodes, unless they exist.
  secrets:
    <<: *image
    build: .
    user: "0:0"
    command:
      - sh
      - -ec
      - |
        cd /etc/hoard
        umask 077
        for name in password peers; do
          [ -s $$name ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >$$name
        done
        [ -s hoard.toml ] || echo "requirepass = '$$(cat password)'" >hoard.toml
        chown hoard password peers hoard.toml
        sync password peers hoard.toml .
    volumes: ["secrets:/etc/hoard"]
  n1:
    <<: *node
    command: node --name n1 --advertise n1-peer --advertise-hostname n1
    hostname: n1
    networks: {default: {aliases: [n1-peer]}}
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8379:8379"]
    volumes: ["n1:/var/lib/hoard", "secrets:/etc/hoard:ro"]
  n2:
    <<: *node
    command: node --name n2 --advertise n2-peer --advertise-hostname n2
    hostname: n2
    networks: {default: {aliases: [n2-peer]}}
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8380:8379"]
    volumes: ["n2:/var/lib/hoard", "secrets:/etc/hoard:ro"]
  n3:
    <<: *node
    command: node --name n3 --advertise n3-peer --advertise-hostname n3
    hostname: n3
    networks: {default: {aliases: [n3-peer]}}
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8381:8379"]
    volumes: ["n3:/var/lib/hoard", "secrets:/etc/hoard:ro"]

volumes:
  secrets:
  n1:
  n2:
  n3:
