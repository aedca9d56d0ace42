#!/usr/bin/env bash
# Checks the Go code against a client that is generated from today's openapi.json, and runs its unit tests.
set -euo pipefail
cd "$(dirname "$0")"
export CGO_ENABLED=0
go generate ./...
unformatted=$(gofmt -l .)
[[ -z $unformatted ]] || { echo "run gofmt -w on: $unformatted" >&2; exit 1; }
go vet ./...
go test -vet=off ./...
