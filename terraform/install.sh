#!/usr/bin/env bash
# Builds the provider into the directory in which Terraform and OpenTofu look before they ask a registry.
#
# Usage: terraform/install.sh [DIR]     GOOS and GOARCH choose another platform.
set -euo pipefail
command -v go >/dev/null || { echo "Go is missing: install Go 1.26 or later (https://go.dev/dl), then run this again" >&2; exit 1; }
plugins=${1:-$HOME/.terraform.d/plugins}
[[ $plugins == /* ]] || plugins=$PWD/$plugins
cd "$(dirname "$0")"
export CGO_ENABLED=0
version=$(sed -n 's/^version = "\(.*\)"/\1/p' ../Cargo.toml)
program=$plugins/mainstay.internal/mainstay/mainstay/$version/$(go env GOOS)_$(go env GOARCH)/terraform-provider-mainstay_v$version
GOOS='' GOARCH='' go generate ./...
go build -buildvcs=false -ldflags=-s -o "$program" .
echo "installed $program"
