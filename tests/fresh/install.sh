#!/usr/bin/env bash
# Installs the files of scripts/release in a minimal Debian 12 without compilers, and follows the README with each.
#
#   HOARD_TEST_PORT=7001 tests/fresh/install.sh
#
# Prints the seconds from the start of each installation to a ready cluster. Then runs the programs with the C library that
# they were built for. After a failure, the machine stays in target/installed/. Needs what run.sh does.
set -euo pipefail

readonly PORT=${HOARD_TEST_PORT:?}

die() { echo "tests/fresh/install.sh: $*" >&2; exit 1; }

# Runs this script again in the machine.
prepare() {
  local root target files
  local -a as_root=()
  if ((EUID != 0)); then as_root=(sudo); fi
  root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
  target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
  files=$target/installed/files
  "${as_root[@]}" rm -rf "$target/installed"
  mkdir -p "$files/glibc"
  cp --recursive "$target/dist" "$root/README.md" "${BASH_SOURCE[0]}" "$files/"
  cp --dereference "$target"/tools/glibc/{*/sysroot/lib64/*.so.[0-9],lib/libgcc_s.so.1} "$files/glibc/"
  "$root/tests/fresh/run.sh" "$target/installed/machine" "./install.sh --within" "$files"
  "${as_root[@]}" rm -rf "$target/installed"
}

install_wheel() {
  python3 -m venv /opt/wheel
  /opt/wheel/bin/pip install --quiet --no-index dist/scatterhoard_server-*.whl
  PATH=/opt/wheel/bin:$PATH
}

install_archive() {
  tar -xf dist/scatterhoard-*.tar.gz --strip-components 1 --no-overwrite-dir --keep-directory-symlink -C /usr/local
}

install_deb() { apt-get install -qq --yes ./dist/scatterhoard_*.deb >/dev/null; }

expect() { [[ $("${@:2}") == "$1" ]] || die "${*:2} does not print: $1"; }

# The program of the README, at node 2.
example() {
  sed -n "/^\`\`\`python/,/^\`\`\`\$/{/^\`\`\`/d; s/:8002/:$((PORT + 1001))/; p}" README.md | /opt/client/bin/python -
}

# $1 is the kind of file, and $2 the folder of its programs.
follow_readme() (
  local began=$SECONDS
  "install_$1"
  hoard-cluster up 3 --port "$PORT"
  echo "the $1 is installed, and three nodes are ready, after $((SECONDS - began)) s"
  expect "$2/hoard" readlink "/proc/$(<~/.local/state/hoard-cluster/1/pid)/exe"
  "$2/hoard-writer" --version
  expect OK redis-cli -p $((PORT + 1000)) set greeting hello
  expect $'Ada\nAda\nGrace' example
  hoard-cluster kill 1
  expect hello redis-cli -p $((PORT + 1001)) get greeting
  hoard-cluster start 1
  hoard ready --wait 1m --http $((PORT + 2000))
  expect $'Ada\nAda\nGrace' example
  hoard-cluster down
)

use_uvx() {
  local -a cluster=(/opt/client/bin/uvx --quiet --offline --from dist/scatterhoard_server-*.whl hoard-cluster)
  "${cluster[@]}" up 3 --port "$PORT"
  expect OK redis-cli -p $((PORT + 1000)) set greeting hello
  "${cluster[@]}" down
}

# A node and a writer find each other by a name, and a like reaches the database. The processes end with the machine.
use_old_c_library() {
  local -a old=("$PWD"/glibc/ld-linux*.so.? --library-path "$PWD/glibc") sql=(/opt/client/bin/python -c)
  local node writer pid
  echo "127.0.0.1 cache.test" >>/etc/hosts
  "${sql[@]}" 'import sqlite3; sqlite3.connect("/tmp/app.db").execute("CREATE TABLE posts (id INTEGER PRIMARY KEY, likes)")'
  "${old[@]}" /usr/bin/hoard node --listen "127.0.0.1:$PORT" --join "cache.test:$((PORT + 10000))" --state-dir /tmp/node &
  node=$!
  "${old[@]}" /usr/bin/hoard ready --wait 1m --http "cache.test:$((PORT + 2000))"
  "${old[@]}" /usr/bin/hoard-writer --database sqlite:///tmp/app.db --nodes "cache.test:$PORT" --table posts &
  writer=$!
  redis-cli -p $((PORT + 1000)) HOARD.WRITE default posts '{"id":17}' PUT '{"likes":1}'
  redis-cli -p $((PORT + 1000)) HOARD.WRITTEN default 60000
  expect '(17, 1)' "${sql[@]}" 'import sqlite3; print(*sqlite3.connect("/tmp/app.db").execute("SELECT * FROM posts"))'
  for pid in $node $writer; do
    grep -q "$PWD/glibc/libnss_files" "/proc/$pid/maps" || die "process $pid has resolved no name with the old library"
    if grep /usr/lib/ "/proc/$pid/maps"; then die "process $pid uses libraries of the machine"; fi
  done
}

within() {
  local program
  # The package ca-certificates replaces those that run.sh has copied.
  cp /etc/ssl/certs/ca-certificates.crt /tmp/authorities.crt
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-install-recommends python3-venv redis-tools &>/dev/null
  for program in cc gcc cargo rustc; do
    if command -v $program; then die "the machine has a compiler"; fi
  done
  (cd dist && sha256sum --quiet --check SHA256SUMS)
  python3 -m venv /opt/client
  /opt/client/bin/pip install --quiet --cert /tmp/authorities.crt --only-binary :all: dist/python/*.whl uv==0.14.0

  follow_readme wheel /opt/wheel/bin
  use_uvx
  follow_readme archive /usr/local/bin
  rm /usr/local/bin/hoard*
  follow_readme deb /usr/bin
  use_old_c_library
}

if [[ ${1:-} == --within ]]; then within; else prepare; fi
