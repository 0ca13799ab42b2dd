#!/bin/sh
# build.sh PROGRAM PROFILE: compiles decree-operator or decree-sidecar in a Containerfile, and puts it in /built.
# Both images share the cache mount /cache, so the second one and every later build compile only what differs.
# With PGO=true in the environment, the sidecar is compiled with profile-guided optimization.
set -eu
program=$1
profile=$2

# Cargo compares modification times, which in another checkout may be older than the cached build. In this copy, a file
# gets a new time exactly when its content changes.
rsync --recursive --links --perms --checksum --delete ./ /cache/checkout/
cd /cache/checkout

# Selecting both packages gives their dependencies the same features, so that they compile once. A released image gets
# only its own program's features, which are those that its SBOM describes.
if [ "$profile" = dist ]; then
    set -- --package "$program"
else
    set -- --package decree-operator --package decree-sidecar
fi
set -- cargo build --locked --profile "$profile" --target-dir /cache/target --bin "$program" "$@"

[ "$profile" = dev ] && profile=debug
binary=/cache/target/$profile/$program
if [ "${PGO:-false}" = true ]; then
    sh sidecar/pgo/build.sh "$binary" "$@"
else
    "$@"
fi
install -D "$binary" "/built/$program"
