#!/bin/bash
# The entry point of the image: runs a subcommand of hoard, a replacement for redis-server, or any other program.
# It starts as root, because the volumes of hoard and those of Redis have different owners.
set -euo pipefail

# The image itself sets HOARD_STATE_DIR. Empty variables count as unset.
has_settings() {
  local name
  for name in "${!HOARD_@}"; do
    # Kubernetes sets these for each Service whose name begins with hoard.
    if [[ $name =~ _SERVICE_(HOST|PORT)|_PORT_[0-9] || ${!name} == @(tcp|udp)://* ]]; then continue; fi
    if [[ -n ${!name} && $name=${!name} != HOARD_STATE_DIR=/var/lib/hoard ]]; then return 0; fi
  done
  return 1
}

# Replaces this process by a command. Root first becomes the user $1.
run_as() {
  local -a become
  local id groups
  id=$(id -u "$1")
  shift
  if ((EUID != 0)) || [[ -n ${SKIP_DROP_PRIVS:-} ]]; then exec "$@"; fi
  # The groups of --group-add stay, and that of root goes.
  groups=$(id -G | tr ' ' '\n' | sed "s/^0$/$id/" | paste -sd ,)
  become=(setpriv --reuid "$id" --regid "$id" --groups "$groups")
  if ! "${become[@]}" true; then
    echo "hoard: this container may not change its user; start it with --user $id:$id" >&2
    exit 1
  fi
  exec "${become[@]}" "$@"
}

if (($# == 0)); then
  if has_settings; then set -- node; else set -- redis-server; fi
fi
case $1 in
  -h | --help | -V | --version) set -- hoard "$@" ;;
  -* | *.conf) set -- redis-server "$@" ;;
  *) if hoard "$1" --help &>/dev/null; then set -- hoard "$@"; fi ;;
esac

case ${1##*/} in
  hoard | hoard-writer) run_as hoard "$@" ;;
  redis-server | valkey-server)
    # A new bind mount belongs to root. If a file stays unreadable, the node names it.
    if ((EUID == 0)); then find /data -xdev ! -user redis -exec chown --quiet --no-dereference redis {} + || true; fi
    run_as redis "$@"
    ;;
esac
if [[ $PWD == / ]]; then cd /data; fi
exec "$@"
