#!/bin/sh
# root.sh BINARY DIRECTORY: creates the root file system of a single-program image. It contains the program at /
# without debug symbols, its shared libraries and loader, users, name resolution, the host's CA certificates if any,
# and /tmp. Used by both the Containerfiles and the test cluster.
set -eu
binary=$1
root=$2

mkdir -p "$root/etc" "$root/tmp"
printf '%s\n' 'root:x:0:0:root:/:/sbin/nologin' 'nonroot:x:65532:65532:nonroot:/:/sbin/nologin' > "$root/etc/passwd"
printf '%s\n' 'root:x:0:' 'nonroot:x:65532:' > "$root/etc/group"
printf '%s\n' 'hosts: files dns' > "$root/etc/nsswitch.conf"
chmod 1777 "$root/tmp"

certificates=/etc/ssl/certs/ca-certificates.crt
if [ -e "$certificates" ]; then
    install -D -m 644 "$certificates" "$root$certificates"
fi

# `libc.so.6 => /lib/libc.so.6 (0x…)`, and the loader as `/lib64/ld-linux.so.2 (0x…)`; a static program has none.
if libraries=$(ldd "$binary" 2>&1); then
    case $libraries in
    *"not found"*) echo "libraries of $binary are missing: $libraries" >&2; exit 1 ;;
    esac
    # A program may need the loader and no library, as conda-forge's Go programs do. ldd then lists nothing.
    case $libraries in
    *"statically linked"*) libraries=$(readelf --program-headers "$binary" 2> /dev/null | grep interpreter | tr -d ']') ;;
    esac
    printf '%s\n' "$libraries" | grep -o '/[^ ]*' | while read -r library; do
        install -D -m 755 "$library" "$root$library"
    done
else
    case $libraries in
    *"not a dynamic executable"*) ;;
    *) echo "list the libraries of $binary: $libraries" >&2; exit 1 ;;
    esac
fi

program=$root/$(basename "$binary")
# Copy the binary unchanged if `strip` fails or is missing.
strip --strip-debug -o "$program" "$binary" 2> /dev/null || cp "$binary" "$program"
chmod 755 "$program"
