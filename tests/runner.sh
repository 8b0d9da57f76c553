# shellcheck shell=bash
# The common part of the runners tests/NAME/run. A runner has a function for each of its steps, and a function `usage`, in
# which the line of a step begins with two spaces and its name. It ends with `run_steps "$@"`.
# shellcheck disable=SC2034 # The runners use the variables.
set -euo pipefail

runner=$(realpath "$0")
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
readonly runner root target debug=$target/debug

readonly LAST_RELEASE=22c94aee
# All builds select the whole workspace, as plain `cargo test` does: other features would compile the dependencies again.
readonly WORKSPACE=(--workspace --locked)
# This feature makes the client libraries depend on the server, so only few builds have it.
readonly EMBEDDED=--features=scatterhoard-embedded-tests/embedded

# quick, full or long.
level=full
# Options of cargo for the profile.
profile=()
as_root=()
if ((EUID != 0)); then as_root=(sudo); fi

die() { echo "${runner#"$root/"}: $*" >&2; exit 1; }

# shellcheck source=scripts/tools.sh
. "$root/scripts/tools.sh"
PATH=$PATH:$tools:$tools/bin
export PYTHONPATH=$root/tests/launch/python

# Returns true if scripts/test has run the step $1 before this one.
has_run() { [[ " ${STEPS_PASSED:-} " == *" $1 "* ]]; }

# Later builds optimize the server and the simulation.
optimize() { profile=(--config "$root/.cargo/optimized.toml"); }

require_databases() {
  require '/usr/lib/postgresql/*/bin/initdb:postgresql' /usr/sbin/mariadbd:mariadb-server-core mariadb-dump:mariadb-client
}

# For faults of networks and clocks.
require_chaos_tools() { require ip:iproute2 '/usr/lib*/*/faketime/libfaketimeMT.so.1:libfaketime'; }

require_component() { command -v "$1" >/dev/null || die "$1 is missing: rustup component add ${1%-driver}"; }

cargo_for_tests() {
  local wrapper=${RUSTC_WRAPPER:-}
  USER_RUSTC_WRAPPER=$wrapper RUSTC_WRAPPER=$root/scripts/rustc-for-tests cargo "$@"
}

build_targets() { cargo_for_tests build "${WORKSPACE[@]}" "${profile[@]}" "$@"; }

has_nextest() { cargo nextest --version >/dev/null 2>&1; }

# Runs tests of this level. The arguments select targets, and must include `--`; those after it are for the test harness.
run_tests() {
  local -a command=(test) skip=(--skip long::)
  if has_nextest; then command=(nextest run --profile ci --test-threads $((2 * $(nproc)))); fi
  if [[ $level == long ]]; then
    skip=()
    export FROM=$((SRANDOM + 1000000))
    echo "random runs begin with the seed $FROM"
  fi
  cargo_for_tests "${command[@]}" "${WORKSPACE[@]}" "${profile[@]}" "$@" "${skip[@]}"
}

# Builds the missing binaries, and names them for the tests. After the step `build` it does not call cargo, whose lock
# another step may hold.
build_hoard() {
  has_run build || build_targets --bin hoard --bin hoard-chaos --bin hoard-writer
  export HOARD_BIN=${HOARD_BIN:-$debug/hoard} HOARD_CHAOS_BIN=$debug/hoard-chaos
  export HOARD_WRITER_BIN=${HOARD_WRITER_BIN:-$debug/hoard-writer}
}

# Gives the tests of a library a node, a worker, a program in Rust that shares its values, and free ports.
prepare_library_tests() {
  if [[ -z ${HOARD_BIN:-} || -z ${HOARD_WRITER_BIN:-} || -z ${HOARD_EXAMPLE_BIN:-} ]]; then
    build_hoard
    has_run build || build_targets --example cached
  fi
  HOARD_BIN=$(realpath "$HOARD_BIN")
  HOARD_WRITER_BIN=$(realpath "$HOARD_WRITER_BIN")
  HOARD_EXAMPLE_BIN=$(realpath "${HOARD_EXAMPLE_BIN:-$debug/examples/cached}")
  HOARD_TEST_PORT=${HOARD_TEST_PORT:-$(free_port 10)}
  export HOARD_BIN HOARD_WRITER_BIN HOARD_EXAMPLE_BIN HOARD_TEST_PORT
}

# Sets HOARD_TEST_PYTHON to an interpreter with the dependencies of client/python.
prepare_python_client() {
  local dir=$target/python-client
  mkdir -p "$dir"
  grep -E '^(backports.zstd|lz4|msgspec|redis)==' client/python/tests/requirements.txt >"$dir/requirements.txt"
  install_python_packages "$dir/venv" "$dir/requirements.txt"
  HOARD_TEST_PYTHON=$dir/venv/bin/python
  export HOARD_TEST_PYTHON
}

# Builds client/js, unless the step `js` has done that.
build_js() {
  require_node
  if has_run js; then return; fi
  install_node_modules client/js
  npm --prefix client/js run build
}

# Runs the interpreter $1, with its arguments, for a test that starts nodes and hoard-writer.
run_writer_test() {
  HOARD_TEST_PORT=${HOARD_TEST_PORT:-$(free_port 10)} \
    PYTHONPATH=$PYTHONPATH:$root/client/python/src:$root/client/python/tests:$root/tests/sql:$root/packaging/training \
    PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX=$target/python/bytecode "$@"
}

# The same for a script that also needs PostgreSQL.
run_sql_test() {
  local venv=$target/python/venv
  require '/usr/lib/postgresql/*/bin/initdb:postgresql' pgrep:procps python3:python3
  install_python_packages "$venv" client/python/tests/requirements.txt
  run_writer_test "$venv/bin/python" "$@"
}

# Prints a port that is free for a cluster of four nodes, or of $1 (at most ten), together with their other ports.
free_port() {
  local base offset i
  for ((base = 21001; base < 24000; base += 10)); do
    for offset in 0 1000 2000 3000 10000; do
      for ((i = 0; i < ${1:-4}; i++)); do
        if (exec 3<>"/dev/tcp/127.0.0.1/$((base + offset + i))") 2>/dev/null; then continue 3; fi
      done
    done
    echo "$base"
    return
  done
  die "no free ports for a cluster"
}

select_level() {
  level=${1#--}
  if [[ $level != quick ]]; then optimize; fi
  # These may still be set from debugging a single random run.
  unset SEED FROM SCALE ACTS CUT SETTINGS
  if [[ $level == long ]]; then export SCALE=100; fi
}

# Runs the steps in the arguments, or else the first one in the help.
run_steps() {
  local argument step
  local -a known wanted=()
  mapfile -t known < <(usage | sed -nE 's/^  ([a-z0-9]+) .*/\1/p')
  for argument in "$@"; do
    case $argument in
      --quick | --full | --long) select_level "$argument" ;;
      -h | --help)
        usage
        cat <<HELP

Usage: ${runner#"$root/"} [--full | --long] [STEP…]
The default step is ${known[0]}. Without an option, the server is not optimized. --full optimizes it, as in CI, and --long
also selects the long forms. HOARD_BIN and HOARD_WRITER_BIN name binaries to use instead of a new build.
HELP
        return
        ;;
      *)
        [[ " ${known[*]} " == *" $argument "* ]] || die "no step $argument (--help lists them)"
        wanted+=("$argument")
        ;;
    esac
  done
  # In a subshell, so that the folder, the variables and the traps of a step end with it.
  for step in "${wanted[@]:-${known[0]}}"; do ("$step"); done
}
