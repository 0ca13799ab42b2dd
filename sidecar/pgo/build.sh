#!/bin/sh
# build.sh BINARY COMMAND...: compiles the sidecar with profile-guided optimization (PGO). COMMAND is the Cargo command
# that writes BINARY. Run it in the workspace's root. Needs rustup's llvm-tools, and the programs that train.sh names.
set -eu
binary=$1
shift
here=$(dirname "$(realpath "$0")")
profdata=$(rustc --print target-libdir)/../bin/llvm-profdata
"$profdata" --version > /dev/null
profiles=$(mktemp -d)
export RUSTC_WRAPPER="$here/rustc-wrapper.sh"

# Cargo does not notice the wrapper's flag, and would reuse the previous build.
invalidate() {
    touch sidecar/src/lib.rs
}
trap 'invalidate; rm -rf "$profiles"' EXIT

invalidate
PGO_FLAG=-Cprofile-generate "$@"
LLVM_PROFILE_FILE="$profiles/%p.profraw" sh "$here/train.sh" "$binary"
# With --sparse, functions that the training never called are optimized as usual, instead of as cold code.
"$profdata" merge --sparse --output "$profiles/merged" "$profiles"/*.profraw

invalidate
PGO_FLAG="-Cprofile-use=$profiles/merged" "$@"
