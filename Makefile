# What people type. Each target sets up what it needs and says so.
CARGO ?= cargo
ENGINE_DIRS := $(CURDIR)/.deps/valkey
export MAINSTAY_ENGINE_DIRS ?= $(ENGINE_DIRS)

.PHONY: build package demo test test-full soak test-package test-machine check rules check-web bench clean web manual site terraform-provider
.DELETE_ON_ERROR:

build:
	@scripts/setup.sh build
	@$(MAKE) --no-print-directory web
	$(CARGO) build --release --locked -p mainstay

# MAINSTAY_BINARY names a program that is built already. The manual and the dashboard's licence texts are needed then too.
PACKAGE_INPUTS := $(if $(MAINSTAY_BINARY),manual,build)

package: $(PACKAGE_INPUTS)
	scripts/package.sh

# It uses the profile of the tests, which then need not compile the dependencies again.
demo:
	@scripts/setup.sh demo
	@$(MAKE) --no-print-directory web
	CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false $(CARGO) build --locked -p mainstay
	target/debug/mainstay demo

# It needs Go, and neither Rust nor Node.
terraform-provider:
	@terraform/install.sh

# tests/tiers.toml says which tests each of these runs.
test:
	$(if $(AREA)$(PART),$(error AREA is for make test-full, and PART for make soak))
	@scripts/test.sh

test-full:
	@scripts/test.sh --full --only '$(AREA) $(PART)'

soak:
	@scripts/test.sh --soak --only '$(PART) $(AREA)' --rounds '$(or $(ROUNDS),1)'

# What `make soak PART=package` runs.
test-package: $(PACKAGE_INPUTS)
	tests/package/run.sh

# What `make soak PART=machine` runs. CASES chooses some of its cases.
test-machine: $(PACKAGE_INPUTS)
	tests/machine/run.py $(CASES)

# The files of the dashboard and of the manual, rebuilt when their sources change.
web: web/dist/index.html manual

manual: web/manual/dist/index.html

# A folder of docs changes when a page is deleted. linked.d names the other files that pages link to.
web/manual/dist/index.html: $(shell find docs web/public web/manual/layouts) $(wildcard *.md $(addprefix web/manual/*.,js css njk)) \
    web/src/app/theme/tokens.ts web/node_modules/.package-lock.json
	@rm -rf web/manual/dist/*
	MANUAL_DEPFILE=manual/linked.d npm --prefix web run --silent manual

-include web/manual/linked.d

# The manual as a static site in target/site. BASE is its path on the web server.
site: web/node_modules/.package-lock.json
	@rm -rf target/site
	npm --prefix web run --silent manual -- --output=../target/site --pathprefix='$(or $(BASE),/)'

web/dist/index.html: $(shell find web/src web/public web/scripts -type f -not -path web/src/api/schema.ts) web/index.html web/vite.config.ts web/gen/generate.js \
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
	@scripts/setup.sh check
	@$(MAKE) --no-print-directory --output-sync -j2 rules check-web
	$(if $(CI),scripts/test.sh --no-run,$(CARGO) clippy -q --locked --workspace --all-targets -- -D warnings)

rules:
	$(CARGO) fmt --all --check
	$(CARGO) run -q --locked -p xtask -- check
	scripts/check_scripts.py

check-web: web
	npm --prefix web run --silent check

bench:
	@$(MAKE) --no-print-directory build
	@scripts/setup.sh bench
	bench/run.sh
	@scripts/test.sh --bench

clean:
	$(CARGO) clean
