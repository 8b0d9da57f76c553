# shellcheck shell=bash
# Installs the tools of scripts/test, its runners, scripts/package and scripts/release. These define `root` and `die`.

# Programs that are not installed on the machine, such as Helm, compilers, and subcommands of cargo.
tools=$(realpath -m -- "${CARGO_TARGET_DIR:-${root:?}/target}/tools")
readonly tools

# Installs packages as root, without starting their services: this script must not start a Redis server on this
# machine.
install_packages() {
  local -a as_root=()
  command -v apt-get >/dev/null || die "missing: $*; install them (this is not Debian, so it cannot)"
  if ((EUID != 0)); then
    command -v sudo >/dev/null || die "missing: $*; install them, or run this as root"
    as_root=(sudo)
  fi
  # Debian's invoke-rc.d runs this program before it starts a service; exit code 101 forbids the start.
  local policy=/usr/sbin/policy-rc.d ours=0
  if [[ ! -e $policy ]]; then
    ours=1
    printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee "$policy" >/dev/null
    "${as_root[@]}" chmod 755 "$policy"
  fi
  local failed=0
  "${as_root[@]}" apt-get update -qq || failed=1
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
    apt-get install -qq -y --no-install-recommends "$@" >/dev/null || failed=1
  if ((ours)); then "${as_root[@]}" rm -f "$policy"; fi
  ((!failed)) || die "apt-get could not install $*"
}

# Installs the missing packages. Each argument is PROGRAM:PACKAGE, where PROGRAM is a command or a pattern of paths.
require() {
  local pair program
  local -a missing=()
  for pair in "$@"; do
    program=${pair%:*}
    if [[ $program == /* ]]; then compgen -G "$program"; else command -v "$program"; fi >/dev/null ||
      missing+=("${pair#*:}")
  done
  if ((${#missing[@]})); then
    echo "installing ${missing[*]}"
    install_packages "${missing[@]}"
  fi
}

# Puts programs that Debian lacks first in PATH. $1 is their folder, and $2 one of them; the others are packages of
# conda-forge. Without a client for it, the programs of this machine are used.
require_conda_packages() {
  local dir=$tools/$1 program=$2 client
  shift 2
  if [[ $(cat "$dir/packages" 2>/dev/null) != "$*" ]]; then
    if ! client=$(command -v micromamba || command -v mamba || command -v conda); then
      command -v "$program" >/dev/null || die "$program is missing: install micromamba, or these programs: $*"
      return
    fi
    echo "installing $*"
    rm -rf "$dir"
    "$client" create --quiet --yes --prefix "$dir" --override-channels --channel conda-forge "$@"
    echo "$*" >"$dir/packages"
  fi
  PATH=$dir/bin:$PATH
}

# Creates a virtual environment in $1 with the packages of the file $2, unless it has them.
install_python_packages() {
  if cmp -s "$2" "$1/requirements.txt" && [[ -x $1/bin/python ]]; then return; fi
  echo "installing $2"
  python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
  python3 -m venv --clear "$1"
  "$1/bin/pip" install --quiet --no-deps --no-compile --only-binary :all: --requirement "$2"
  cp "$2" "$1/requirements.txt"
}

# Debian's Node.js is too old.
require_node() {
  if [[ $(node --version 2>/dev/null) =~ ^v([0-9]+) ]] && ((BASH_REMATCH[1] >= 26)); then return; fi
  require_conda_packages node node nodejs=26
}

# Installs the locked packages of a directory, and Node.js if it is missing.
install_node_modules() {
  require_node
  npm ci --prefix "$1" --include=dev --ignore-scripts --no-audit --no-fund
}
