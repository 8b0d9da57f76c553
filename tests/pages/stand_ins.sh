# shellcheck shell=bash
# The commands of the pages that differ in a test. run.py sets ROOT and FOLDER.

set -o pipefail

# Prints as in a terminal.
redis-cli() { command redis-cli --no-raw "$@"; }

# Runs the built example, if the program of the page is the same.
cargo() {
  [[ ${*:1:3} == "run -q --" ]] && sed '1,/^$/d' "$ROOT/client/examples/cached.rs" | diff - src/main.rs &&
    "$HOARD_EXAMPLE_BIN" "${@:4}"
}

# A machine is a folder, and has none of the caller's settings.
ssh() (
  unset "${!HOARD_@}"
  mkdir -p "$FOLDER/$1/etc/hoard" && cd "$FOLDER/$1" && "${@:2}"
)

# Runs the command of the package's unit.
systemctl() {
  local -a words
  case $* in
    "enable --now hoard") ;;
    "restart hoard") kill "$(<pid)" && flock pid true || return ;;
    *) return 2 ;;
  esac
  read -ra words < <(sed -n 's| /etc/| etc/|; s|^ExecStart=/usr/bin/||p' "$ROOT/packaging/hoard.service")
  # The node holds the lock until it ends.
  XDG_STATE_HOME=$PWD/var/lib flock --no-fork pid "${words[@]}" >>hoard.log 2>&1 &
  echo $! >pid
}
