#!/usr/bin/env bash
# Compiles the dev profile's test binaries without optimization, which takes longer than it saves in their run.
# Libraries and programs keep their level. A Cargo profile cannot tell the targets of one package apart.
# This needs Bash: Dash drops variables such as CARGO_BIN_EXE_decree-sidecar from the environment.
case " $* " in
*" --test "*)
    for argument; do
        shift
        [ "$argument" = opt-level=1 ] && argument=opt-level=0
        set -- "$@" "$argument"
    done
    ;;
esac
exec "$@"
