#!/usr/bin/env bash
# Runs tests; see --help.
command -v python3 >/dev/null || "$(dirname "$0")/setup.sh" check
exec python3 "$(dirname "$0")/run_tests.py" "$@"
