# What people type. Each target sets up what it needs and says so.
CARGO ?= cargo
ENGINE_DIRS := $(CURDIR)/.deps/valkey
export MAINSTAY_ENGINE_DIRS ?= $(ENGINE_DIRS)

.PHONY: build package demo test soak check rules bench clean web

build:
	@scripts/setup.sh build
	@$(MAKE) --no-print-directory web
	$(CARGO) build --release --locked -p mainstay

# MAINSTAY_BINARY names a program that is built already.
package: $(if $(MAINSTAY_BINARY),,build)
	scripts/package.sh

demo:
	@scripts/setup.sh demo
	@$(MAKE) --no-print-directory web
	$(CARGO) build --profile demo --locked -p mainstay
	target/demo/mainstay demo

test:
	@scripts/setup.sh test
	@$(MAKE) --no-print-directory web
	scripts/test.sh

# The simulations in full length, every version of every engine, and a hundred promotions of each.
soak:
	@scripts/setup.sh soak
	@$(MAKE) --no-print-directory web
	MAINSTAY_SOAK=1 scripts/test.sh loops schedules simulation 'mainstay-engines conformance'
	MAINSTAY_SOAK=1 scripts/test.sh --test soak:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test sessions:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test hosts:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test takeovers:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test failures:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test wrong_setups:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test from_nothing::so_does 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test snapshots:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test voting:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test keycloak:: 'mainstay e2e'
	MAINSTAY_SOAK=1 scripts/test.sh 'web e2e'
	MAINSTAY_SOAK=1 scripts/test.sh --test many:: 'mainstay e2e'
	$(CARGO) run --release --locked -p mainstay-api --example many_clusters

# The dashboard's files, made anew where something it is made of changed.
web: web/dist/index.html

web/dist/index.html: $(shell find web/src web/public web/scripts -type f -not -path web/src/api/schema.ts) web/index.html web/vite.config.ts \
    openapi.json web/node_modules/.package-lock.json web/gen/node_modules/.package-lock.json
	cd web && npm run --silent gen && npm run --silent build

web/node_modules/.package-lock.json: web/package-lock.json
	npm --prefix web ci
	@touch $@

web/gen/node_modules/.package-lock.json: web/gen/package-lock.json
	npm --prefix web/gen ci
	@touch $@

# Tests are linted as they are compiled. Where they are run anyway, as in CI, that is all there is to compile.
check:
	@$(MAKE) --no-print-directory -j2 rules $(if $(CI),web)
	$(if $(CI),scripts/test.sh --no-run,$(CARGO) clippy -q --locked --workspace --all-targets -- -D warnings)

rules:
	$(CARGO) fmt --all --check
	$(CARGO) run -q --locked -p xtask -- check

bench:
	@scripts/setup.sh bench
	@$(MAKE) --no-print-directory web
	$(CARGO) build --release --locked -p mainstay
	bench/run.sh

clean:
	$(CARGO) clean
