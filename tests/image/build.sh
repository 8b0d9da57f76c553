#!/usr/bin/env bash
# Builds the last stages of the Dockerfile with Buildah, without a registry. debootstrap replaces the base image, and
# HOARD_BIN and HOARD_WRITER_BIN the first stage. Writes the files of the image to $1/root, and its settings to $1/image.json
# and $1/unprivileged.json. Needs root, and a mount namespace of its own.
set -euo pipefail

out=$1
buildah() { command buildah --root "$out/storage" --runroot "$out/storage-run" --storage-driver vfs "$@"; }

if [[ ! -d $out/base ]]; then
  rm -rf "$out/base.new"
  debootstrap --variant=minbase bookworm "$out/base.new" >"$out/debootstrap.log"
  rm -rf "$out"/base.new/var/cache/apt/archives/*.deb
  mv "$out/base.new" "$out/base"
fi
rm -rf "${out:?}"/{storage,storage-run,root,stage}
base=$(buildah from scratch)
cp --archive "$out/base/." "$(buildah mount "$base")"
buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin --cmd bash "$base"
buildah commit --quiet --rm "$base" localhost/debian:bookworm-slim

install -D --strip "$HOARD_BIN" "$out/stage/programs/hoard"
install --strip "$HOARD_WRITER_BIN" "$out/stage/programs/hoard-writer"
install -D --mode 644 --target-directory "$out/stage/doc" LICENSE-APACHE LICENSE-MIT
sed -n '/^FROM debian/,$p' Dockerfile >"$out/Dockerfile"
# The modes of a checkout with a strict umask.
install -D --mode 750 --target-directory "$out/stage/context/packaging/image" packaging/image/*
build() {
  buildah build --isolation chroot --pull-never --format docker --build-context "build=$out/stage" \
    --file "$out/Dockerfile" --tag "localhost/$1" "${@:2}" "$out/stage/context" >"$out/$1.log"
  buildah inspect --type image "localhost/$1" >"$out/$1.json"
}
build image
build unprivileged --target unprivileged
cp --archive --link "$(buildah mount "$(buildah from --pull-never localhost/image)")" "$out/root"
rm -rf "${out:?}"/{storage,storage-run,stage}
