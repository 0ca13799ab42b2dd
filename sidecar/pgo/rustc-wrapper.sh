#!/bin/sh
# Passes PGO_FLAG to the sidecar's own crate, which includes the generic code that it uses. Dependencies compile once.
case " $* " in
*" --crate-name decree_sidecar "*) exec "$@" "$PGO_FLAG" ;;
esac
exec "$@"
