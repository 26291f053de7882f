# `make` prints the first list, and `make help-all` everything.
#
#   make run-cluster [NODES=3] [PORT=7001] [TLS=1] [SENTINEL=1]   build and run a local cluster; Ctrl-C stops it
#   make run-small-node [PORT=8001] [FLAGS=...]        three nodes of the small example store, for netcat; needs only Rust
#   make playground [PORT=7900]                        learn Paxos in the browser, on a simulated cluster
#   make build                                         a partly optimized build: target/release/synod and target/release/synodd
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
##
## Clusters and lessons
##   make run-workload [WORKLOAD=file]                  run a workload script against the cluster of run-cluster
##   make image [ENGINE=docker]                         the container image, also as a file in RELEASE_DIR
##   make clean-data                                    remove the data of run-cluster and run-small-node
##   make lesson LESSON=name                            break one rule and show the damage (see `synod lesson`)
##   make lessons-page                                  all lessons as one page with diagrams: target/lessons.md
##
## Parts of test-all
##   make test-slow                                     the slowest tests of units, boundaries and refusals, and the examples in rustdoc
##   make lessons                                       test the shrinker, and that the simulator notices the rule of every lesson
##   make soak [SEEDS=2000]                             the simulator with seeds 1 to SEEDS, and a fresh one
##   make test-sickness [FROM=n]                        400 fresh seeds with a sick node; fails if one breaks an exact rule, or over 20% serve too poorly
##   make model                                         the model checker with over 20 million states, and the explorer with 300,000 seeds
##   make fuzz [DURATION=60s] [TARGET=frame] [INPUT=file]   fuzz everything that reads input, or replay one case
##   make test-cost [RECORD=1]                          fail if a command's instructions differ by 5% from the record; needs valgrind
##   make test-upgrade [UPGRADE_FROM=0.14.0]            upgrade a cluster of each release, and open its files; run the last release's libraries and recipes
##   make test-clients [REDIS_SERVER=...] [REDIS8_SERVER=...] [REDIS_CLI=...]   compare replies with Redis, and run real clients and applications; docs/internals/testing.md says what it needs
##   make test-async                                    the async client and its example under tokio, across leader kills
##   make test-members                                  real nodes change their members under load, also with crashes
##   make test-recipes [PYTHON=python3]                 the recipes in Python, Go and Node.js, and the API behind nginx, while nodes are killed
##   make test-libraries [FILTER=word]                  the libraries in clients/ under faults, with planted bugs, and installed from their packages
##   make test-generated                                clients from openapi-python-client and openapi-typescript run every route
##   make test-hosts                                    nodes and tools on separate hosts, in network namespaces; needs root, nftables
##   make test-page [CHROMIUM=chromium]                 the web UI in a real browser
##   make test-firefox [FIREFOX=firefox-esr]            the main paths of the web UI and the playground in Firefox
##   make test-dist [BUILT=dir] [FILTER=word]           the package, image, Compose file and Helm chart; needs root
##   make test-release                                  make a release, and run its archive in a bare system; needs root
##   make test-opentofu                                 the recipe for Terraform's state, with a real `tofu` from the PATH
##   make test-promtool [PROMTOOL=promtool]             check /metrics, and when the documented alerts fire
##   make test-prometheus [PROMETHEUS=prometheus]       evaluate the dashboard and alert queries
##
## Other checks
##   make mutants [SAMPLE=n] [SEED=n] [SINCE=commit]    plant bugs in src/paxos, and fail if its tests miss one
##   make check-rustdoc                                 build the documentation of all Rust code, and fail on a broken link
##   make test-interface                                compare synod::client and synod::kv with the last release; needs Python
##   make test-released-libraries                       one workload with the last release's libraries and with today's
##   make test-model                                    the model checker's small worlds; both searches must notice broken rules
##   make test-thin-links                               the two simulations of thin links in test-slow
##   make test-checker                                  the unit tests of the linearizability checker
##   make test-unit PACKAGES="gateway node" [FILTER=word]   the unit tests of these packages of src/
##   make lint-apps                                     Ruff, ESLint and RuboCop on the job applications of test-clients
##   make seeds                                         choose the simulator's seeds for `make test` again
##   make scripts                                       record the golden scripts again; review the diff
##   make debug-fields                                  copy the comments of the debug port's fields to the manual
##   make learn-paxos                                   record the story and the lessons in docs/learn-paxos.html again
##   make redis-recordings [REDIS_SERVER=...] [REDIS8_SERVER=...]   record the answers of redis-server 7.2 and 8.8 again; review the diff
##   make test-reconnect [CONNECTIONS=10000]            TLS clients connect at once while a follower restarts (optimized)
##   make check-package                                 package every crate, and type-check the packages
##   make lint-clients                                  ruff, mypy, gofmt, go vet, staticcheck, eslint and tsc on clients/ and examples/
##   make client-packages [OUT=target/client-packages]  the packages of the libraries for Python, Go and JavaScript
##   make check-macos                                   type-check for macOS; needs the target aarch64-apple-darwin
##
## Benchmarks, on an optimized build
##   make bench TABLES=help                             list all tables and their settings
##   make bench-compare [ETCD=etcd]                     Synod, etcd and Redis: the tables disks, links, slow-leader and failover
##   make bench-instructions [SYNOD_RELEASE_DIR=dir]    instructions and system calls per operation; needs valgrind, strace

NODES ?= 3
PORT ?= 7001
PREFIX ?= /usr/local
TO = $(DESTDIR)$(PREFIX)
# Empty: install no settings, which would need root.
SYSCONFDIR ?= $(if $(filter /usr /usr/local,$(PREFIX:/=)),/etc)
DEB_DIR ?= target/deb
RELEASE_DIR ?= target/dist
ENGINE ?= docker
VERSION = $(shell sed -n 's/^version = "\(.*\)"$$/\1/p' Cargo.toml)
# Linters of shell scripts and workflows.
LINTERS = $(CURDIR)/target/linters
DURATION ?=
SEEDS ?= 2000
# Without this, proptest would draw other cases in every run.
export PROPTEST_RNG_SEED = $(or $(SEED),7281)
WORKLOAD ?= workloads/smoke.workload
# sudo drops rustup's folder from the PATH. `sudo make install` then builds as the calling user, who has the toolchain.
SUDO_CARGO = $(if $(SUDO_USER),$(shell command -v cargo >/dev/null || echo sudo -H -u $(SUDO_USER) ~$(SUDO_USER)/.cargo/bin/cargo))
CARGO ?= $(or $(SUDO_CARGO),cargo)
# Where Cargo builds. CARGO_TARGET_DIR and Cargo's configuration can move it away from target/.
CARGO_OUT = $(or $(shell $(CARGO) metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'),target)
SYNOD = target/release/synod
# The build of `make build` and of the tests. PROFILE=dev shares the incremental build of plain Cargo instead.
PROFILE = suite
# A build cache such as sccache cannot run the wrapper in .cargo, so that is left out if the user has a wrapper.
OWN_WRAPPER = $(RUSTC_WRAPPER)$(CARGO_BUILD_RUSTC_WRAPPER)$(shell grep -lsE '^ *(build\.)?rustc-wrapper *=' .cargo/config* "$${CARGO_HOME:-$$HOME/.cargo}"/config*)
COLD = $(if $(OWN_WRAPPER),,--config .cargo/cold.toml)
# The Lua interpreter is written in C++. Without this check, Cargo would fail much later, in a long message.
NEEDS_CXX = $(if $(shell command -v $(if $(filter default,$(origin CXX)),c++,$(firstword $(CXX))) || true),,$(error \
	Synod needs a C++ compiler: install g++ (Debian, Ubuntu), gcc-c++ (Fedora) or Xcode's tools))
SUITE = $(NEEDS_CXX)--locked --profile $(PROFILE) $(if $(filter suite,$(PROFILE)),$(COLD))
TEST = $(CARGO) test $(SUITE)
# The packages whose unit tests `make test` compiles.
PRODUCT = --workspace $(addprefix --exclude synod-,workload sim lab external-tests)
TESTED = "$(CARGO_OUT)/$(PROFILE:dev=debug)"
WORDS ?=
PROMTOOL ?= promtool
PROMETHEUS ?= prometheus
REDIS_SERVER ?= redis-server
export REDIS8_SERVER ?= redis-server
REDIS_CLI ?= redis-cli
CHROMIUM ?= chromium
FIREFOX ?= firefox-esr
REDIS_BENCHMARK ?= redis-benchmark
# Redis clients for Python, Node.js, Java and Go.
REDIS_CLIENTS = $(CURDIR)/target/clients
JAVA_CLIENTS = $(REDIS_CLIENTS)/java:$(REDIS_CLIENTS)/java/jars/*
APP_LINTERS = $(CURDIR)/target/app-linters
# Generators of clients for the HTTP API.
GENERATORS = $(CURDIR)/target/generators
# What checks and packages the libraries in clients/.
CLIENT_TOOLS = $(CURDIR)/target/client-tools
# Make splits paths at spaces, so a rule that installs into one of these folders could delete another one.
PLAIN_PATH = $(if $(word 2,$(CURDIR)),$(error this target needs a clone at a path without spaces))

.DEFAULT_GOAL := help
.PHONY: help help-all c++-compiler build build-external install install-files run-cluster playground run-workload bench bench-compare bench-instructions test-cost \
	torture test test-all test-unit test-slow test-upgrade test-members test-recipes test-generated test-hosts test-reconnect test-opentofu test-promtool test-prometheus test-page test-firefox test-async test-clients \
	soak sim lesson lessons lessons-page model fuzz lint check-package check-macos scripts learn-paxos redis-recordings clean-data clean deb deb-file test-dist
.PHONY: release image check-tag test-release lint-rust lint-scripts

c++-compiler:
	@:$(NEEDS_CXX)

install deb release lint-rust bench: c++-compiler

help:
	@sed -n 's/^#   //p; s/^#$$//p' Makefile | tail -n +2

help-all:
	@sed -n 's/^#   make/  make/p; s/^## \{0,1\}//p' Makefile

# The links keep one path for every kind of build. `cargo build --release` replaces them with optimized programs.
build:
	$(CARGO) build $(SUITE) --bins
	@mkdir -p target/release && for name in synod synodd; do ln -sf $(TESTED)/$$name target/release; done

install:
	$(CARGO) build --release --locked --bins
	@$(MAKE) --no-print-directory install-files BUILT="$(CARGO_OUT)/release"

# The programs in BUILT, and the files that they generate.
install-files:
	install -d $(TO)/bin $(TO)/share/synod $(TO)/share/bash-completion/completions $(TO)/share/zsh/site-functions \
		$(TO)/share/fish/vendor_completions.d $(TO)/share/doc/synod $(TO)/lib/systemd/system
	install "$(BUILT)"/synodd "$(BUILT)"/synod $(TO)/bin
	"$(BUILT)"/synod completions bash >$(TO)/share/bash-completion/completions/synod
	"$(BUILT)"/synod completions zsh >$(TO)/share/zsh/site-functions/_synod
	"$(BUILT)"/synod completions fish >$(TO)/share/fish/vendor_completions.d/synod.fish
	"$(BUILT)"/synod man --dir $(TO)/share/man/man1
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
	@$(MAKE) --no-print-directory deb-file BUILT="$(CARGO_OUT)/release"

# The package of the programs in BUILT.
deb-file:
	dist/deb/build "$(BUILT)" $(DEB_DIR)

release: check-tag
	$(PLAIN_PATH)
	CARGO="$(CARGO)" dist/release/compile
	dist/release/pack target/portable/bin $(RELEASE_DIR)

image: check-tag
	$(ENGINE) build -f dist/Dockerfile -t synod:$(VERSION) .
	mkdir -p $(RELEASE_DIR)
	$(ENGINE) save -o $(RELEASE_DIR)/synod-$(VERSION)-image-$$(uname -m).tar synod:$(VERSION)

# The release workflow sets RELEASE_TAG.
check-tag:
	@[ "$${RELEASE_TAG:-v$(VERSION)}" = v$(VERSION) ] || { \
		echo "the tag is $$RELEASE_TAG, but Cargo.toml has version $(VERSION)" >&2; exit 1; }

run-cluster: build
	@$(SYNOD) cluster --nodes $(NODES) --base-port $(PORT) $(if $(TLS),--tls) $(if $(SENTINEL),-- --sentinel-listen '{sentinel}')

.PHONY: run-small-node
run-small-node:
	$(CARGO) build --locked -p small-node
	@examples/small-node/run "$(CARGO_OUT)/debug/small-node" data/small-node $(if $(filter command line,$(origin PORT)),$(PORT),8001) $(FLAGS)

playground: build
	@$(SYNOD) playground $(if $(filter command line,$(origin PORT)),--port $(PORT))

run-workload: build
	$(SYNOD) run $(WORKLOAD)

# TABLES and the other settings reach it as environment: `make bench TABLES=disks SECS=5`.
bench: $(if $(filter bullmq queues,$(TABLES)),$(REDIS_CLIENTS)/installed)
	PYTHON=$(REDIS_CLIENTS)/python/bin/python NODE_PACKAGES=$(REDIS_CLIENTS) $(CARGO) bench --locked --bench figures

bench-compare:
	@$(MAKE) --no-print-directory bench TABLES="$(or $(TABLES),disks links slow-leader failover)"

bench-instructions:
	@$(MAKE) --no-print-directory bench TABLES=instructions

# Only the node is optimized. The benchmark around it is built like a test. BUILT names a directory that has such a node.
test-cost:
	$(if $(BUILT),,$(CARGO) build --release --locked --bin synodd)
	BUILT="$(or $(BUILT),$(CARGO_OUT)/release)" TABLES=cost $(TEST) --bench figures

torture: build
	$(SYNOD) cluster --nodes 5 --torture $(or $(DURATION),60s) $(if $(SEED),--seed $(SEED))

# The integration tests mostly wait for their clusters, so each core gets three threads. They also run the workloads, the
# simulator and the lab, whose unit tests are left to test-all.
test: export RUST_TEST_THREADS ?= $(shell expr 3 '*' "$$(getconf _NPROCESSORS_ONLN)")
test:
	$(TEST) --no-fail-fast $(PRODUCT) --lib --examples --test all --test explore --test processes

test-all: test
	$(MAKE) -j1 test-unit PACKAGES="workload sim lab" test-members test-recipes test-libraries test-generated test-hosts test-opentofu test-promtool test-prometheus test-page test-firefox test-async test-clients test-dist
	$(MAKE) -j2 soak SEEDS=100 model test-slow lessons fuzz
	$(MAKE) test-sickness
	$(MAKE) test-release
	$(MAKE) test-cost BUILT=target/portable/bin
	@if [ "$$(git rev-parse --is-shallow-repository)" = false ]; then $(MAKE) test-upgrade; \
	else echo "skipped: make test-upgrade, which needs the history of the repository" >&2; fi

# The last package has no library, so it adds no test. It depends on everything, which gives the dependencies the
# features that they have in `make test`: otherwise they would be compiled again.
test-unit:
	$(TEST) $(addprefix -p synod-,$(or $(PACKAGES),$(error name packages of src/, as in: make test-unit PACKAGES=gateway))) \
		-p synod-external-tests --lib $(FILTER)

test-slow:
	$(TEST) -p synod-engine -p synod-external-tests --lib -- --ignored
	$(TEST) --test all -- --ignored slow:: fuzz::boundaries sim::after_every_refusal
	$(TEST) --doc

# The libraries meet the nodes of the last release, whichever one UPGRADE_FROM selects.
test-upgrade: $(CLIENT_TOOLS)/installed
	CARGO="$(CARGO)" UPGRADE_FROM=$$(tail -n 1 tests/upgrade/releases | cut -d ' ' -f 2) tests/upgrade/build-releases
	CARGO="$(CARGO)" tests/upgrade/build-releases
	$(TEST) --test upgrade -- --nocapture
	TEST="$(TEST)" tests/upgrade/libraries $(CLIENT_TOOLS) $(TESTED)

.PHONY: test-interface
test-interface:
	CARGO="$(CARGO)" python3 -B tests/released/test_interface.py

test-members:
	$(TEST) --test all members:: -- --ignored --test-threads=3

test-recipes:
	$(TEST) --test all recipes:: -- --ignored --test-threads=4

.PHONY: test-libraries test-released-libraries lint-clients client-packages
# The scenario mostly waits, so the other tests run beside it.
test-libraries: $(CLIENT_TOOLS)/installed
	$(TEST) --test all --no-run
	BUILT=$(TESTED) CLIENT_TOOLS=$(CLIENT_TOOLS) $(CLIENT_TOOLS)/python/bin/python -B -m pytest -q -p no:cacheprovider \
		--timeout 600 -n 3 --dist loadfile $(if $(FILTER),-k '$(FILTER)') clients/tests

test-released-libraries: $(CLIENT_TOOLS)/installed
	$(TEST) --test all --no-run
	tests/upgrade/libraries $(CLIENT_TOOLS) $(TESTED) beside

lint-clients: $(CLIENT_TOOLS)/installed $(CLIENT_TOOLS)/staticcheck
	clients/tools/lint $(CLIENT_TOOLS)

client-packages: $(CLIENT_TOOLS)/installed
	clients/tools/package $(CLIENT_TOOLS) '$(or $(OUT),target/client-packages)'

$(CLIENT_TOOLS)/installed: clients/tools/requirements.txt clients/tools/package.json
	$(PLAIN_PATH)
	python3 -m venv $(CLIENT_TOOLS)/python
	$(CLIENT_TOOLS)/python/bin/pip install --quiet --no-cache-dir --disable-pip-version-check -r clients/tools/requirements.txt
	cp clients/tools/package.json $(CLIENT_TOOLS)
	npm install --prefix $(CLIENT_TOOLS) --cache target/npm-cache --prefer-offline --no-audit --no-fund --no-package-lock --ignore-scripts
	touch $@

$(CLIENT_TOOLS)/staticcheck:
	$(PLAIN_PATH)
	GOBIN=$(CLIENT_TOOLS) go install honnef.co/go/tools/cmd/staticcheck@v0.8.2

test-generated: $(GENERATORS)/installed
	GENERATORS=$(GENERATORS) $(TEST) --test all api::generated:: -- --ignored

$(GENERATORS)/installed: tests/api/generated/requirements.txt tests/api/generated/package.json
	$(PLAIN_PATH)
	python3 -m venv $(GENERATORS)/python
	$(GENERATORS)/python/bin/pip install --quiet --no-cache-dir --disable-pip-version-check -r tests/api/generated/requirements.txt
	cp tests/api/generated/package.json $(GENERATORS)
	npm install --prefix $(GENERATORS) --cache target/npm-cache --prefer-offline --no-audit --no-fund --no-package-lock --ignore-scripts
	touch $@

test-hosts:
	$(TEST) --test all hosts:: -- --ignored --nocapture

# Needs buildah, docker-compose, helm, kubectl, kube-apiserver, kube-controller-manager, etcd, curl, dpkg-dev, lintian,
# debootstrap and systemd-nspawn.
test-dist:
	@[ "$$(git rev-parse --is-shallow-repository)" != false ] || \
		CARGO="$(CARGO)" UPGRADE_FROM=$$(tail -n 1 tests/upgrade/releases | cut -d ' ' -f 2) tests/upgrade/build-releases
	BUILT=$(BUILT) $(TEST) --test dist -- $(FILTER)

test-release: release
	RELEASE_DIR=$(RELEASE_DIR) $(TEST) --test dist release:: -- --ignored

test-reconnect:
	CONNECTIONS=$(CONNECTIONS) $(CARGO) test --locked --release --test all tls::reconnect -- --ignored --nocapture --test-threads=1

test-opentofu:
	$(TEST) --test all opentofu:: -- --ignored

test-promtool:
	PROMTOOL=$(PROMTOOL) $(TEST) --test all -- --ignored http::promtool alerts::

test-prometheus:
	PROMETHEUS=$(PROMETHEUS) $(TEST) --test all prometheus:: -- --ignored

# The programs, and the tests in tests/external.
build-external:
	$(CARGO) build $(SUITE) --workspace --bins --test external

test-page: build-external
	CHROMIUM=$(CHROMIUM) $(TEST) --workspace --test external page:: -- --skip page::firefox::
	$(TEST) --test all playground:: -- --ignored

test-firefox: build-external
	FIREFOX=$(FIREFOX) $(TEST) --workspace --test external page::firefox::

test-async: build-external
	$(TEST) --workspace --test external tokio_client::

test-clients: $(REDIS_CLIENTS)/installed $(REDIS_CLIENTS)/java/Failover.class $(REDIS_CLIENTS)/go-redis build-external
	$(TEST) --workspace --test external redis_rs::
	REDIS_SERVER=$(REDIS_SERVER) $(TEST) $(PRODUCT) --lib redis:: -- --ignored
	REDIS_CLI=$(REDIS_CLI) REDIS_BENCHMARK=$(REDIS_BENCHMARK) PYTHON=$(REDIS_CLIENTS)/python/bin/python NODE_PACKAGES=$(REDIS_CLIENTS) \
		CLASSPATH='$(JAVA_CLIENTS)' GO_REDIS=$(REDIS_CLIENTS)/go-redis REDIS_SERVER=$(REDIS_SERVER) $(TEST) --test all -- --ignored --nocapture redis:: tls::refusals

redis-recordings:
	RECORD=1 REDIS_SERVER=$(REDIS_SERVER) $(TEST) -p synod-redis -p synod-redis-front -p synod-external-tests --lib a_real_server_gives -- --ignored
	git --no-pager diff --stat -- '*/against_redis/*.txt'

$(REDIS_CLIENTS)/installed: tests/redis/clients/requirements.txt tests/redis/clients/package.json
	$(PLAIN_PATH)
	python3 -m venv $(REDIS_CLIENTS)/python
	$(REDIS_CLIENTS)/python/bin/pip install --quiet --no-cache-dir --disable-pip-version-check -r tests/redis/clients/requirements.txt
	cp tests/redis/clients/package.json $(REDIS_CLIENTS)
	npm install --prefix $(REDIS_CLIENTS) --cache target/npm-cache --prefer-offline --no-audit --no-fund --no-package-lock --ignore-scripts
	touch $@

$(REDIS_CLIENTS)/java/Failover.class: tests/redis/clients/java/pom.xml tests/redis/clients/java/Failover.java
	$(PLAIN_PATH)
	rm -rf $(@D)
	mvn -B -q -f $< org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory=$(@D)/jars
	javac --release 25 -proc:none -cp '$(JAVA_CLIENTS)' -d $(@D) tests/redis/clients/java/Failover.java

$(REDIS_CLIENTS)/go-redis: $(wildcard tests/redis/clients/go/*)
	go build -C tests/redis/clients/go -buildvcs=false -o $@

# The applications that `make test-clients` runs during failovers.
.PHONY: lint-apps
lint-apps: $(APP_LINTERS)/installed
	$(APP_LINTERS)/python/bin/ruff check --no-cache tests/redis/clients/jobs tests/redis/clients/apps/redis_8_app.py
	$(APP_LINTERS)/python/bin/ruff format --no-cache --check tests/redis/clients/jobs
	$(APP_LINTERS)/node_modules/.bin/eslint --config $(APP_LINTERS)/eslint.config.mjs tests/redis/clients/jobs tests/redis/clients/apps
	GEM_PATH=$(APP_LINTERS)/debian/usr/share/rubygems-integration/all: RUBYLIB=$(APP_LINTERS)/debian/usr/lib/ruby/vendor_ruby \
		$(APP_LINTERS)/debian/usr/bin/rubocop --cache false --enable-pending-cops tests/redis/clients/jobs

$(APP_LINTERS)/installed: $(wildcard tests/redis/clients/lint/*)
	$(PLAIN_PATH)
	tests/redis/clients/lint/install $(APP_LINTERS)
	touch $@

sim: build
	@$(SYNOD) sim $(if $(SEED),--seed $(SEED),--duration $(or $(DURATION),60s)) $(FLAGS)

# These select the packages of `make test`, so that they share its build.
model:
	MODEL=all SEEDS=300000 SEED= $(TEST) $(PRODUCT) --test model --test explore -- --include-ignored --nocapture

.PHONY: test-model test-checker test-thin-links
test-thin-links:
	$(TEST) $(PRODUCT) --test all -- --ignored slow_connection_is_not_closed overloaded_link_still_carries

test-model:
	$(TEST) $(PRODUCT) --test model --test explore -- --include-ignored --skip lemmas_hold

test-checker:
	@$(MAKE) --no-print-directory test-unit PACKAGES=workload FILTER=check::

.PHONY: mutants
mutants:
	CARGO="$(CARGO)" SAMPLE="$(SAMPLE)" SEED="$(SEED)" SINCE="$(SINCE)" tests/mutants/run

lesson: build
	@$(SYNOD) lesson $(LESSON)

lessons:
	$(TEST) --test all --test shrink -- --include-ignored lesson keeps_only_these is_reduced

lessons-page: build
	@mkdir -p target && $(SYNOD) lesson --page > target/lessons.md

# TARGET, SEED, INPUT and KEEP=1 (new cases into tests/fuzz/corpus) reach it as environment.
fuzz:
	FUZZ=$(or $(DURATION),60s) TARGET=$(TARGET) INPUT=$(INPUT) $(TEST) --test all fuzz:: -- --nocapture --test-threads=1

soak:
	SEEDS=$(SEEDS) $(TEST) --test all -- sim::under_all_faults sim::no_store safeguards_do_no_harm field_ttls_keep

.PHONY: test-sickness
test-sickness: build
	$(SYNOD) sim --search sickness --seeds 400 $(if $(FROM),--from $(FROM))

# Runs the target $(1) if all programs in $(2) are installed. CI skips nothing.
if_installed = @missing=$$(for it in $(2); do command -v $$it >/dev/null || printf ' %s' $$it; done); \
	if [ -z "$$missing" ] || [ -n "$${CI-}" ]; then $(MAKE) --no-print-directory $(1); \
	else echo "skipped: make $(1), which needs$$missing" >&2; fi

lint: lint-rust
	$(call if_installed,lint-scripts,micromamba)
	$(call if_installed,lint-clients,python3 npm go)
	$(call if_installed,lint-apps,python3 npm ruby)

lint-rust:
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) clippy --locked --workspace --test dist --test upgrade -- -D warnings
	$(CARGO) clippy --locked -p synod --no-default-features --lib --examples -- -D warnings
	$(CARGO) clippy --locked -p synod --no-default-features --features tls --lib -- -D warnings

.PHONY: check-rustdoc
check-rustdoc:
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --no-deps --document-private-items

lint-scripts: $(LINTERS)/installed
	$(LINTERS)/bin/shellcheck .ci/* clients/tools/lint clients/tools/package dist/deb/build dist/release/* examples/small-node/run tests/mutants/* tests/released/rustdoc tests/redis/clients/lint/install tests/upgrade/build-releases tests/upgrade/libraries
	$(LINTERS)/bin/actionlint -shellcheck $(LINTERS)/bin/shellcheck .github/workflows/*.yml

$(LINTERS)/installed:
	$(PLAIN_PATH)
	@command -v micromamba >/dev/null || { echo "shellcheck and actionlint are installed with micromamba; \`make lint-rust\` needs only Rust" >&2; exit 1; }
	rm -rf $(LINTERS)
	micromamba create -qy -p $(LINTERS) --override-channels -c conda-forge actionlint=1.7 shellcheck
	touch $@

check-package:
	CARGO="$(CARGO)" tests/dist/check-package

# Nothing is linked, so `true` can stand in for the C tools that the build script of `ring` calls.
check-macos:
	CC_aarch64_apple_darwin=true CXX_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
		$(CARGO) check --locked --target aarch64-apple-darwin

.PHONY: seeds
seeds:
	RECORD=1 $(TEST) --test all sim::seeds::
	git --no-pager diff --stat tests/sim/seeds.txt

scripts:
	RECORD=1 $(TEST) --test all scripts::
	git --no-pager diff --stat tests/scripts

.PHONY: debug-fields
debug-fields:
	RECORD=1 $(TEST) --test all manual::debug_fields::

learn-paxos:
	RECORD=1 $(TEST) --test all playground::the_page_in_docs

# A node that was started by hand may have its own files in `data`.
clean-data:
	rm -rf data/[1-9]-nodes data/[1-9][0-9]-nodes data/small-node
	@rmdir data 2>/dev/null || [ ! -e data ] || echo "data/ stays: it has files that \`make run-cluster\` did not create"

clean: clean-data
	$(CARGO) clean
