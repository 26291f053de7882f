# `make` prints the first list, and `make help-all` everything.
#
#   make run-cluster [NODES=3] [PORT=7001] [TLS=1] [SENTINEL=1]   build and run a local cluster; Ctrl-C stops it
#   make run-small-node [PORT=8001] [FLAGS=...]        three nodes of the small example store, for netcat; needs only Rust
#   make playground [PORT=7900]                        learn Paxos in the browser, on a simulated cluster
#   make build                                         a partly optimized build: target/release/synod and target/release/synodd
#   make lab                                           also synod-lab, for `synod sim`, `synod lesson` and `synod playground`
#   make install [PREFIX=/usr/local] [DESTDIR=dir]     optimized programs, the manual, man pages, completions, systemd units
#   make deb                                           the same as a Debian package in target/deb
#   make release [RELEASE_DIR=target/dist]             an archive, the Debian package, the chart, the client libraries and checksums
#   make test [SEED=n]                                 unit tests, the simulator, fuzzers and real clusters; needs only the compilers
#   make test-all                                      also the long runs, and the tests that need other programs
#   make lint                                          the linters of every language whose tools are installed
#   make sim [DURATION=60s] [SEED=n]                   simulated clusters under faults, with fresh seeds
#   make torture [DURATION=60s] [SEED=n]               five real nodes under load and faults, checked for lost writes
#   make bench [TABLES=...]                            throughput and latency of a new cluster; TABLES=help lists the others
#   make clean                                         remove all build output, and the data of local clusters
#
#   `make help-all` lists the other tests, benchmarks and lessons.

NODES ?= 3
PORT ?= 7001
PREFIX ?= /usr/local
TO = $(DESTDIR)$(PREFIX)
# Empty: install no settings, which would need root.
SYSCONFDIR ?= $(if $(filter /usr /usr/local,$(PREFIX:/=)),/etc)
export RELEASE_DIR ?= target/dist
ENGINE ?= docker
VERSION = $(shell sed -n 's/^version = "\(.*\)"$$/\1/p' Cargo.toml)
# Without this, proptest would draw other cases in every run.
export PROPTEST_RNG_SEED = $(or $(SEED),7281)
# sudo drops rustup's folder from the PATH. `sudo make install` then builds as the calling user, who has the toolchain.
SUDO_CARGO = $(if $(SUDO_USER),$(shell command -v cargo >/dev/null || echo sudo -H -u $(SUDO_USER) ~$(SUDO_USER)/.cargo/bin/cargo))
export CARGO ?= $(or $(SUDO_CARGO),cargo)
# Where Cargo builds. CARGO_TARGET_DIR and Cargo's configuration can move it away from target/.
CARGO_OUT = $(or $(shell $(CARGO) metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'),target)
# The build of `make build` and of the tests. PROFILE=dev shares the incremental build of plain Cargo instead.
export PROFILE = suite
TESTED = "$(CARGO_OUT)/$(PROFILE:dev=debug)"
BUILD = $(CARGO) build --locked --profile $(PROFILE)
# The links keep one path for every kind of build. `cargo build --release` replaces them with optimized programs.
link = @mkdir -p target/release && for name in $(1); do ln -sf $(TESTED)/$$name target/release; done
SYNOD = target/release/synod
# Runs the target $(1) if all programs in $(2) are installed. CI skips nothing.
if_installed = @missing=$$(for it in $(2); do command -v $$it >/dev/null || printf ' %s' $$it; done); \
	if [ -z "$$missing" ] || [ -n "$${CI-}" ]; then $(MAKE) $(1); else echo "skipped: make $(1), which needs$$missing" >&2; fi

MAKEFLAGS += --no-print-directory
.PHONY: help build lab install deb release image test bench sim torture mutants lint clean

help:
	@sed -n 's/^#   //p; s/^#$$//p' Makefile | tail -n +2
help-all:
	@sed -n 's/^#   make/make/p' Makefile
	@sed -n 's/^\([a-z+-]*\):.*## /\1: /p' Makefile | cat - tests/groups | awk -F ': ' '/^[a-z]/ { printf "make %-45s %s\n", $$1, substr($$0, length($$1) + 3) }'

# The Lua interpreter is written in C++. Without this check, Cargo would fail much later, in a long message.
c++-compiler:
	@:$(if $(shell command -v $(if $(filter default,$(origin CXX)),c++,$(firstword $(CXX))) || true),,$(error \
		Synod needs a C++ compiler: install g++ (Debian, Ubuntu), gcc-c++ (Fedora) or Xcode's tools))
build lab build-external install deb release bench lint-rust test-cost: c++-compiler

# Trying it

build:
	$(BUILD) --package synod --no-default-features --features server,testing --bins
	$(call link,synod synodd)
lab:
	$(BUILD) --package synod --features testing --bins
	$(call link,synod synodd synod-lab)
run-cluster: build
	@$(SYNOD) cluster --nodes $(NODES) --base-port $(PORT) $(if $(TLS),--tls) $(if $(SENTINEL),-- --sentinel-listen '{sentinel}')
run-workload: build ## run the script WORKLOAD=file against the cluster of run-cluster
	$(SYNOD) run $(or $(WORKLOAD),workloads/smoke.workload)
run-small-node:
	$(CARGO) build --locked -p small-node
	@examples/small-node/run "$(CARGO_OUT)/debug/small-node" data/small-node $(if $(filter command line,$(origin PORT)),$(PORT),8001) $(FLAGS)
playground: lab
	@$(SYNOD) playground $(if $(filter command line,$(origin PORT)),--port $(PORT))
# A node that was started by hand may have its own files in `data`.
clean-data: ## remove the data of run-cluster and run-small-node
	rm -rf data/[1-9]-nodes data/[1-9][0-9]-nodes data/small-node
	@rmdir data 2>/dev/null || [ ! -e data ] || echo "data/ stays: it has files that \`make run-cluster\` did not create"
clean: clean-data
	$(CARGO) clean

# Installing

install:
	$(CARGO) build --release --locked --bins
	@$(MAKE) install-files BUILT="$(CARGO_OUT)/release"
# The programs in BUILT, and the files that they generate.
install-files:
	install -d $(TO)/bin $(TO)/share/synod $(TO)/share/bash-completion/completions $(TO)/share/zsh/site-functions \
		$(TO)/share/fish/vendor_completions.d $(TO)/share/doc/synod $(TO)/lib/systemd/system
	install "$(BUILT)"/synodd "$(BUILT)"/synod "$(BUILT)"/synod-lab $(TO)/bin
	"$(BUILT)"/synod completions bash >$(TO)/share/bash-completion/completions/synod
	"$(BUILT)"/synod completions zsh >$(TO)/share/zsh/site-functions/_synod
	"$(BUILT)"/synod completions fish >$(TO)/share/fish/vendor_completions.d/synod.fish
	"$(BUILT)"/synod man --dir $(TO)/share/man/man1
	install -m 644 dist/synod-lab.1 $(TO)/share/man/man1
	for unit in synodd@.service synod-backup.service synod-backup.timer synod-archive.service; do \
		sed 's|/usr/local/|$(PREFIX)/|' dist/systemd/$$unit >$(TO)/lib/systemd/system/$$unit || exit; done
	install -m 644 dist/grafana-dashboard.json dist/synod-rules.yml dist/systemd/*-tls.conf dist/proxies/* $(TO)/share/synod
	install dist/scheduled-backup dist/restart-node $(TO)/share/synod
	install -m 644 LICENSE dist/THIRD-PARTY-NOTICES README.md CHANGELOG.md protocol.md $(TO)/share/doc/synod
	for folder in docs docs/reference docs/internals examples examples/tokio examples/recipes examples/recipes/go examples/recipes/go/*/; do \
		install -d $(TO)/share/doc/synod/$$folder && install -m 644 $$folder/*.* $(TO)/share/doc/synod/$$folder || exit; done
ifneq ($(SYSCONFDIR),)
	mkdir -p $(DESTDIR)$(SYSCONFDIR)/synod $(DESTDIR)$(SYSCONFDIR)/needrestart/conf.d
	install -m 644 dist/systemd/needrestart.conf $(DESTDIR)$(SYSCONFDIR)/needrestart/conf.d/synod.conf
	for file in synodd.env backup.env archive.env; do to=$(DESTDIR)$(SYSCONFDIR)/synod/$$file; \
		[ -e $$to ] || install -m 644 dist/systemd/$$file $$to || exit; done
endif
deb:
	$(CARGO) build --release --locked --bins
	dist/deb/build "$(CARGO_OUT)/release" $(or $(DEB_DIR),target/deb)
release: check-tag
	dist/release/compile
	dist/release/pack target/portable/bin $(RELEASE_DIR)
image: check-tag ## the container image, also as a file in RELEASE_DIR; ENGINE=podman chooses the builder
	$(ENGINE) build -f dist/Dockerfile -t synod:$(VERSION) .
	mkdir -p $(RELEASE_DIR)
	$(ENGINE) save -o $(RELEASE_DIR)/synod-$(VERSION)-image-$$(uname -m).tar synod:$(VERSION)
# The release workflow sets RELEASE_TAG.
check-tag:
	@[ "$${RELEASE_TAG:-v$(VERSION)}" = v$(VERSION) ] || { echo "the tag is $$RELEASE_TAG, but Cargo.toml has version $(VERSION)" >&2; exit 1; }
client-packages: tools-client-tools ## the packages of the libraries for Python, Go and JavaScript, in OUT=dir
	clients/tools/package "$(CURDIR)/target/client-tools" '$(or $(OUT),target/client-packages)'

# Tests. The file tests/groups says which tests each of these targets runs.

test lessons model soak fuzz seeds scripts debug-fields learn-paxos redis-recordings: c++-compiler
	@tests/run-group $@
test-%: c++-compiler
	@tests/run-group $@
tools-%:
	@.ci/install $*
build-external:
	$(BUILD) --workspace --bins --test external
test-page test-firefox test-async test-clients: build-external
test-clients: tools-redis-clients
test-generated: tools-generators
test-libraries test-released-libraries test-upgrade: tools-client-tools
test-libraries test-released-libraries test-upgrade: export NODES_BUILT = $(subst ",,$(TESTED))
test-release: release

test-all: test
	$(MAKE) -j1 test-tools test-members test-recipes test-libraries test-generated test-hosts test-opentofu test-promtool test-prometheus test-page test-firefox test-async test-clients test-dist
	$(MAKE) -j2 soak SEEDS=100 model test-slow lessons fuzz
	$(MAKE) -j1 test-sickness test-release test-cost BUILT=target/portable/bin
	@if [ "$$(git rev-parse --is-shallow-repository)" = false ]; then $(MAKE) test-upgrade; \
	else echo "skipped: make test-upgrade, which needs the history of the repository" >&2; fi
sim: lab
	@$(SYNOD) sim $(if $(SEED),--seed $(SEED),--duration $(or $(DURATION),60s)) $(FLAGS)
test-sickness: lab ## 400 seeds with a sick node, fresh or FROM=n; fails if one breaks an exact rule, or over 20% serve too poorly
	$(SYNOD) sim --search sickness --seeds 400 $(if $(FROM),--from $(FROM))
torture: build
	$(SYNOD) cluster --nodes 5 --torture $(or $(DURATION),60s) $(if $(SEED),--seed $(SEED))
mutants: ## plant bugs in src/paxos, and fail if its tests miss one; takes SAMPLE=n, SEED=n and SINCE=commit
	tests/mutants/run

# Benchmarks. TABLES and the other settings reach them as environment: `make bench TABLES=disks SECS=5`.

bench: $(if $(filter bullmq queues,$(TABLES)),tools-redis-clients)
	PYTHON="$(CURDIR)/target/clients/python/bin/python" NODE_PACKAGES="$(CURDIR)/target/clients" $(CARGO) bench --locked --bench figures
# Only the node is optimized. The benchmark around it is built like a test. BUILT names a directory that has such a node.
test-cost: ## fail if a command's instructions differ by 5% from the record, or RECORD=1 them; needs valgrind
	$(if $(BUILT),,$(CARGO) build --release --locked --bin synodd)
	BUILT="$(or $(BUILT),$(CARGO_OUT)/release)" TABLES=cost $(CARGO) test --locked --profile $(PROFILE) --bench figures

# Lints

lint: lint-rust
	$(call if_installed,lint-scripts,micromamba)
	$(call if_installed,lint-clients,python3 npm go)
	$(call if_installed,lint-apps,python3 npm ruby)
lint-rust: ## rustfmt and Clippy
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) clippy --locked --workspace --test dist --test upgrade -- -D warnings
	$(CARGO) clippy --locked -p synod --no-default-features --lib --examples -- -D warnings
	$(CARGO) clippy --locked -p synod --no-default-features --features tls --lib -- -D warnings
lint-scripts: tools-script-linters ## shellcheck and actionlint
	target/linters/bin/shellcheck .ci/* clients/tools/lint clients/tools/package dist/deb/build dist/release/* examples/small-node/run \
		tests/run-group tests/mutants/* tests/released/rustdoc tests/redis/clients/lint/install tests/redis/clients/lint/run tests/upgrade/build-releases tests/upgrade/libraries
	target/linters/bin/actionlint -shellcheck target/linters/bin/shellcheck .github/workflows/*.yml
lint-clients: tools-client-linters ## the linters and type checkers of clients/ and examples/
	clients/tools/lint "$(CURDIR)/target/client-tools"
lint-apps: tools-app-linters ## Ruff, ESLint and RuboCop on the job applications of test-clients
	tests/redis/clients/lint/run "$(CURDIR)/target/app-linters"
check-rustdoc: ## build the documentation of all Rust code, and fail on a broken link
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --no-deps --document-private-items
check-package: ## package every crate, and type-check the packages
	tests/dist/check-package
# Nothing is linked, so `true` can stand in for the C tools that the build script of `ring` calls.
check-macos: ## type-check for macOS; needs the target aarch64-apple-darwin
	CC_aarch64_apple_darwin=true CXX_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true $(CARGO) check --locked --target aarch64-apple-darwin
