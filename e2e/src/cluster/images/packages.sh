#!/bin/sh
# packages.sh BINARY DIRECTORY: upgrades the Debian packages whose files root.sh copies for BINARY, because the base
# image's tag stops getting security updates. Writes their dpkg records and licenses to the root file system in DIRECTORY,
# where vulnerability scanners read them. Only for Containerfiles, since it changes the system that it runs on.
set -eu
binary=$1
root=$2

packages=ca-certificates
for library in $(ldd "$binary" | grep -o '/[^ ]*'); do
    # /lib links to /usr/lib, and dpkg knows each file under only one of them.
    file=$(realpath "$library")
    if owner=$(dpkg-query --search "*${file#/usr}"); then
        packages="$packages $(echo "$owner" | tail -n 1 | cut -d: -f1)"
    else
        echo "warning: $library is in no package, so it is neither upgraded nor recorded" >&2
    fi
done
# shellcheck disable=SC2046,SC2086
set -- $(printf '%s\n' $packages | sort -u)

apt-get update --option APT::Update::Error-Mode=any
DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "$@"

mkdir -p "$root/var/lib/dpkg"
dpkg-query --status "$@" > "$root/var/lib/dpkg/status"
# Scanners select their advisories by the distribution's release.
for file in /etc/os-release /etc/debian_version $(printf '/usr/share/doc/%s/copyright\n' "$@"); do
    install -D -m 644 "$file" "$root$file"
done
