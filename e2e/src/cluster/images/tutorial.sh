#!/bin/sh
# tutorial.sh DIRECTORY: builds both images with the commands in docs/how-to/production.md, which read $REGISTRY and $TAG.
# Writes operator.tar and sidecar.tar to DIRECTORY, and keeps the build cache there. Run it in the checkout's root, as root.
set -eu
directory=$1

# A separate store, so that the stand-in never replaces the official image in the user's own builds.
export CONTAINERS_STORAGE_CONF="$directory/storage.conf"
# Podman keeps cache mounts here.
export TMPDIR="$directory/tmp"
# This needs no bridge or cgroup, so it also works in CI's container.
export BUILDAH_ISOLATION=chroot
mkdir -p "$TMPDIR"
cat > "$CONTAINERS_STORAGE_CONF" << END
[storage]
driver = "overlay"
graphroot = "$directory/storage"
runroot = "/run/decree-images"
END
rm -f "$directory/operator.tar" "$directory/sidecar.tar"

base=$(sed -n 's/^ARG RUST_IMAGE=//p' operator/Containerfile)
podman image exists "$base" || sh e2e/src/cluster/images/base.sh "$base"
podman image prune --force --filter until=24h

# There is no registry, so a push writes an archive. The page's loop would continue after a failed build.
podman() {
    if [ "$1" = push ]; then
        set -- save --output "$directory/$(basename "${2%:*}").tar" "$2"
    fi
    command podman "$@" || exit
}
commands=$(sed -n '/^for part in /,/^done$/p' docs/how-to/production.md)
eval "${commands:?the page has no loop that builds the images}"
