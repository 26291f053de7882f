# All commands for developers. `make` alone prints this list.
#
#   make run-cluster [NODES=3] [PORT=7001] [TLS=1]   build, and run a cluster on this machine; Ctrl-C stops it
#   make test                           the product from outside: simulator, model, fuzzers and real clusters
#   make test-units                     the unit tests next to the code; compiles every crate once more
#   make test-upgrade                   a cluster of each release is upgraded under load; compiles the releases first
#   make test-reconnect [CONNECTIONS=10000]   clients that connect with TLS at once, while a follower restarts; an optimised build
#   make test-promtool [PROMTOOL=promtool]   Prometheus' own tool checks /metrics, and the rules in docs/operations.md
#   make test-prometheus [PROMETHEUS=prometheus]   a real Prometheus evaluates the queries of the dashboard and of the alerts
#   make test-clients [REDIS_SERVER=redis-server] [REDIS_CLI=redis-cli]   random commands get the replies of a real Redis; its clients work with TLS, and while nodes are killed
#   make test-page [CHROMIUM=chromium]  the page of the debug port in a real browser
#   make lint                           rustfmt, clippy and docs, warnings as errors
#   make check-macos                    type-check both programs for macOS; needs the Rust target aarch64-apple-darwin
#   make build                          target/release/synodd and target/release/synod: quick to build
#   make install [PREFIX=/usr/local] [DESTDIR=dir]   both with every optimisation (minutes), manual pages, completions, a systemd unit, a dashboard
#   make run-workload [WORKLOAD=...]    a workload script against the cluster of run-cluster
#   make bench [MIXES=...] [CLIENTS=...] [PIPELINES=...] [SIZES=...]   a fresh cluster against the bare replication loop
#   make bench-full                     the whole matrix of mixes, clients, pipelines and sizes: about half an hour
#   make bench-targets [PAIRS=10] [KILLS=100]   each speed target, beside its reference
#   make bench-plot                     throughput against latency: target/figures/throughput-latency.svg
#   make bench-failover [KILLS=100]     time without writes after the leader or a follower ends, under 64 clients
#   make bench-memory                   memory of a node for a million keys
#   make bench-overload [OVERLOAD=60] [TIMES=2] [CONNECTIONS=n] [DEADLINE_MS=500]   a minute under twice the load that a cluster can take
#   make bench-scale [TABLES="keys connections nodes sizes"] [KEYS=...]   speed by keys, connections, nodes and sizes, as tables and pictures
#   make bench-disk [MIB=1024]          snapshots of large data: turns, disk, memory, a new disk, a restart (minutes)
#   make bench-scan [ETCD=program] [KEYS=1000000]   a scan beside writes at 30% of the highest rate, against etcd
#   make bench-watch [WATCHES=10000]    puts beside quiet watches, and the delay of a change at 1,000 watches
#   make bench-tls [PAIRS=10] [KILLS=10] [CONNECTIONS=1000]   puts, gets, failovers and connecting clients, without TLS and with it
#   make bench-page [PAIRS=40] [EVENTS=400]   puts beside a reader of the page's traces, by turns with and without it
#   make bench-redis [REDIS_SERVER=redis-server] [REDIS_BENCHMARK=redis-benchmark] [PAIRS=10]   clients of Redis, against a server that syncs every write
#   make bench-expiry [KEYS=1000000]    keys that all expire within one second
#   make bench-release SYNOD_RELEASE_DIR=dir    the loads of the targets, by turns with the programs in dir
#   make bench-one-put SYNOD_RELEASE_DIR=dir    a process for each put on slow disks, against the programs in dir
#   make bench-micro [WORDS=...]        codec, log, acceptor, state machine and checker alone
#   make bench-limits                   the limits of this machine: disk, echo, bare replication
#   make torture [DURATION=60s] [SEED=n]   five real nodes under load and faults, checked for lost writes
#   make sim [DURATION=60s] [SEED=n]    simulated clusters under faults: new seeds for this time, or one seed
#   make lesson-NAME                    breaks one rule on purpose and shows the smallest failure (`synod lesson` lists the names)
#   make lessons                        all lessons, as tests
#   make lessons-page                   all lessons as one page with diagrams: target/lessons.md
#   make model                          every state of small clusters, more than 10^7 (minutes)
#   make fuzz [DURATION=60s] [TARGET=frame]   damaged input for everything that reads input; INPUT=file repeats one
#   make soak [SEEDS=2000]              the simulator with seeds 1 to SEEDS
#   make soak-memory [SECS=20] [CONNECTIONS=9000]   the peak memory of real nodes with all queues full, beside the sum of their bounds
#   make scripts                        record the golden scripts again; read the diff before you commit it
#   make clean-data                     remove the data of run-cluster
#   make clean                          remove what was built, and the data

NODES ?= 3
PORT ?= 7001
PREFIX ?= /usr/local
TO = $(DESTDIR)$(PREFIX)
DURATION ?=
SEEDS ?= 2000
WORKLOAD ?= workloads/smoke.workload
CARGO ?= cargo
SYNOD = target/release/synod
# Settings of the measurements (SECS, MIXES, PAIRS, KILLS, …) reach them as environment: `make bench SECS=5`.
FIGURES = $(CARGO) bench --locked --bench figures --
WORDS ?=
PROMTOOL ?= promtool
PROMETHEUS ?= prometheus
REDIS_SERVER ?= redis-server
REDIS_CLI ?= redis-cli
CHROMIUM ?= chromium
REDIS_BENCHMARK ?= redis-benchmark
# Clients of Redis for Python and Node.js.
CLIENTS = $(CURDIR)/target/clients

.DEFAULT_GOAL := help
.PHONY: help build install run-cluster run-workload bench bench-full bench-targets bench-plot bench-failover bench-memory bench-overload bench-scale bench-disk bench-scan bench-one-put bench-micro bench-limits torture test test-units test-upgrade test-reconnect test-promtool test-prometheus test-page test-clients soak soak-memory sim lessons lessons-page model fuzz lint check-macos scripts clean-data clean bench-watch bench-expiry bench-tls bench-release bench-page bench-redis

help:
	@sed -n 's/^#   //p' Makefile

build:
	$(CARGO) build --release --locked --bins

install:
	$(CARGO) build --profile optimised --locked --bins
	@$(MAKE) --no-print-directory install-files BUILT=target/optimised

# The programs in BUILT, and what they write themselves.
install-files:
	install -d $(TO)/bin $(TO)/share/synod $(TO)/share/bash-completion/completions $(TO)/share/zsh/site-functions \
		$(TO)/share/fish/vendor_completions.d $(TO)/lib/systemd/system
	install $(BUILT)/synodd $(BUILT)/synod $(TO)/bin
	$(BUILT)/synod completions bash >$(TO)/share/bash-completion/completions/synod
	$(BUILT)/synod completions zsh >$(TO)/share/zsh/site-functions/_synod
	$(BUILT)/synod completions fish >$(TO)/share/fish/vendor_completions.d/synod.fish
	$(BUILT)/synod man --dir $(TO)/share/man/man1
	sed 's|/usr/local/bin/|$(PREFIX)/bin/|' dist/synodd@.service >$(TO)/lib/systemd/system/synodd@.service
	install -m 644 dist/grafana-dashboard.json $(TO)/share/synod

run-cluster: build
	@$(SYNOD) cluster --nodes $(NODES) --base-port $(PORT) $(if $(TLS),--tls)

run-workload: build
	$(SYNOD) run $(WORKLOAD)

bench:
	JSON=target/figures/matrix.json $(FIGURES) matrix

bench-full:
	MIXES="put get mixed ycsb-a ycsb-b" CLIENTS="1 16 64 256" PIPELINES="1 32" SIZES="16 256 4096 65536" \
		JSON=target/figures/full.json $(FIGURES) matrix

bench-targets:
	JSON=target/figures/targets.json $(FIGURES) targets

bench-plot:
	JSON=target/figures/plot.json $(FIGURES) plot

bench-failover:
	JSON=target/figures/failover.json $(FIGURES) failover

bench-memory:
	$(FIGURES) memory

bench-overload:
	JSON=target/figures/overload.json $(FIGURES) overload

bench-scale:
	JSON=target/figures/scale.json $(FIGURES) scale

soak-memory:
	$(FIGURES) hold

bench-disk:
	$(FIGURES) disk

bench-scan:
	JSON=target/figures/scan.json $(FIGURES) scan

bench-watch:
	JSON=target/figures/watch.json $(FIGURES) watch

bench-page:
	JSON=target/figures/page.json $(FIGURES) page

bench-expiry:
	JSON=target/figures/expiry.json $(FIGURES) expiry

bench-redis:
	REDIS_SERVER=$(REDIS_SERVER) REDIS_BENCHMARK=$(REDIS_BENCHMARK) JSON=target/figures/redis.json $(FIGURES) redis

bench-tls:
	JSON=target/figures/tls.json $(FIGURES) tls

bench-release:
	JSON=target/figures/release.json $(FIGURES) release

bench-one-put:
	JSON=target/figures/one-put.json $(FIGURES) one-put

bench-limits:
	$(FIGURES) limits

bench-micro:
	$(CARGO) bench --locked --bench micro -- $(WORDS)

torture: build
	$(SYNOD) cluster --nodes 5 --torture $(or $(DURATION),60s) $(if $(SEED),--seed $(SEED))

# Most tests wait for clusters of their own, so there are two for each core at a time.
test:
	RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$((2 * $$(getconf _NPROCESSORS_ONLN)))} $(CARGO) test --locked --test all

# Compiling these takes two more minutes on 2 cores, which does not fit into the five minutes of `make test`.
test-units:
	$(CARGO) test --locked --lib
	$(CARGO) test --locked -p synod --doc

test-upgrade:
	$(CARGO) test --locked --test upgrade -- --nocapture

test-reconnect:
	CONNECTIONS=$(CONNECTIONS) $(CARGO) test --locked --release --test all tls::reconnect -- --ignored --nocapture --test-threads=1

test-promtool:
	PROMTOOL=$(PROMTOOL) $(CARGO) test --locked --test all http::promtool -- --ignored

test-prometheus:
	PROMETHEUS=$(PROMETHEUS) $(CARGO) test --locked --test all prometheus:: -- --ignored

test-page:
	CHROMIUM=$(CHROMIUM) $(CARGO) test --locked --test all page:: -- --ignored

test-clients: $(CLIENTS)/installed
	REDIS_SERVER=$(REDIS_SERVER) $(CARGO) test --locked --lib redis:: -- --ignored
	REDIS_CLI=$(REDIS_CLI) REDIS_BENCHMARK=$(REDIS_BENCHMARK) PYTHON=$(CLIENTS)/python/bin/python NODE_PACKAGES=$(CLIENTS) \
		$(CARGO) test --locked --test all -- --ignored --nocapture redis:: tls::refusals

$(CLIENTS)/installed: tests/clients/requirements.txt tests/clients/package.json
	python3 -m venv $(CLIENTS)/python
	$(CLIENTS)/python/bin/pip install --quiet --no-cache-dir --disable-pip-version-check -r tests/clients/requirements.txt
	cp tests/clients/package.json $(CLIENTS)
	npm install --prefix $(CLIENTS) --cache $(CLIENTS)/cache --no-audit --no-fund --no-package-lock
	touch $@

sim: build
	@$(SYNOD) sim $(if $(SEED),--seed $(SEED),--duration $(or $(DURATION),60s)) $(FLAGS)

model:
	MODEL=all $(CARGO) test --locked --test all model:: -- --nocapture

lesson-%: build
	@$(SYNOD) lesson $*

lessons:
	LESSONS=all $(CARGO) test --locked --test all lesson

lessons-page: build
	@$(SYNOD) lesson --page > target/lessons.md

# TARGET, SEED, INPUT and KEEP=1 (new cases into tests/corpus) reach it as environment.
fuzz:
	FUZZ=$(or $(DURATION),60s) TARGET=$(TARGET) INPUT=$(INPUT) $(CARGO) test --locked --test all fuzz:: -- --nocapture --test-threads=1

soak:
	SEEDS=$(SEEDS) $(CARGO) test --locked --test all sim::under_all_faults

lint:
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --all-targets -- -D warnings
	$(CARGO) clippy --locked -p synod --no-default-features --lib --examples -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --no-deps --document-private-items

# Nothing is linked, so `true` can stand in for the C tools that the build script of `ring` calls.
check-macos:
	CC_aarch64_apple_darwin=true CXX_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
		$(CARGO) check --locked --target aarch64-apple-darwin

scripts:
	RECORD=1 $(CARGO) test --locked --test all scripts::
	git --no-pager diff --stat tests/scripts

clean-data:
	rm -rf data

clean: clean-data
	$(CARGO) clean
