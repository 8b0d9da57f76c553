#!/bin/sh
# Restores the backup $2 in the folder $1 into the new cluster at HOARD_HTTP.
set -eu
cd "$1"
if [ ! -e "./$2/manifest.json" ]; then
  printf 'restore.from: %s is no backup. Uninstall the release, and install it with one of these:\n' "$2"
  find . -name manifest.json -printf '%h\n' | cut -c 3- | sort
  exit 1
fi
hoard ready --wait 1h
exec hoard restore "./$2"
