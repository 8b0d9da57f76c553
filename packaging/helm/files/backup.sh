#!/bin/sh
# Saves the cluster at HOARD_HTTP in a new folder below $1, and then deletes all but the latest $2 backups there.
set -eu
mkdir -p "$1"
cd "$1"
hoard backup "$(date -u +%Y%m%dT%H%M%SZ)"

kept=0
for folder in $(printf '%s\n' [0-9]*T*Z | grep -Ex '[0-9]{8}T[0-9]{6}Z' | sort -r); do
  if [ "$kept" -ge "$2" ]; then
    rm -r "$folder"
  # A folder without a manifest is from a backup that was killed, or still runs.
  elif [ -e "$folder/manifest.json" ]; then
    kept=$((kept + 1))
    echo "restore.from=${1##*/}/$folder"
  fi
done
