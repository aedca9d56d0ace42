#!/bin/sh
# Cargo's wrapper for our own crates in tests: one compile builds and lints. A crate's test build has all of its code, so
# only that is linted. The rest is left to rustc, which is done sooner and makes faster programs than clippy-driver.
case " $* " in
*" --test "* | *" build_script_build "*) exec clippy-driver "$@" -Dwarnings ;;
# Tests start the program thousands of times, and relocating it is much of each start.
*" --crate-type bin "*) exec "$@" -Dwarnings -Crelocation-model=static ;;
*" --crate-type "*) exec "$@" -Dwarnings ;;
*) exec "$@" ;;
esac
