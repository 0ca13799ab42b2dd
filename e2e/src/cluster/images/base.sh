#!/bin/sh
# base.sh NAME: gives Podman a stand-in for the official Rust image, without a registry. It has Debian 12, this machine's
# Rust toolchain, and only what docs/how-to/install.md requires of RUST_IMAGE. Like an old tag, it lacks security updates.
set -eu
name=$1
root=$(mktemp -d)
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"

# In its own namespace, an interrupted debootstrap leaves no mounts behind.
unshare --mount debootstrap --variant=minbase --include=ca-certificates,g++,gcc,libssl-dev,make,pkg-config,zlib1g-dev \
    bookworm "$root" http://deb.debian.org/debian
echo 'deb http://deb.debian.org/debian-security bookworm-security main' >> "$root/etc/apt/sources.list"
chroot "$root" apt-get clean

# Behind a TLS proxy, Cargo needs the CAs that this machine trusts.
cp -RL /usr/local/share/ca-certificates "$root/usr/local/share/"
env -u TMPDIR chroot "$root" update-ca-certificates

toolchain=$(rustc --print sysroot)
cp -R "$toolchain/bin" "$toolchain/lib" "$root/usr/local/"

tar --create --directory "$root" . |
    podman import --change 'ENV CARGO_HOME=/usr/local/cargo' --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' - "$name"
