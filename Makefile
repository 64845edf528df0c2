# Every target does its own set-up; all of them need root (namespaces, XDP).
SHELL := /bin/bash
.SHELLFLAGS := -o pipefail -c
# First, because `make filter` installs a second compiler, with which everything would be built again.
export PATH := $(HOME)/.cargo/bin:$(PATH)
CARGO ?= cargo
NODES ?= 3
MODE ?= directed
# What the lab and the demo start.
BINARIES := -p farmd -p farmctl -p farm-lab

.DEFAULT_GOAL := help
# `make install` copies the programs from BUILT. If BUILT is given, packages, release and test-all also use them instead of a new release build.
PREFIX ?= /usr
DESTDIR ?=
BUILT ?= target/release
SHARE = $(DESTDIR)$(PREFIX)/share
# Profile of `make bench`: release, or dev.
PROFILE ?= release
# Where `make bench` writes.
BENCH_OUT ?= bench.json
# Length of `make soak`, `make truth` and `make sim`. SEED is the first seed of these and of `make chaos`.
HOURS ?= 2
EPISODES ?= 100
SEEDS ?= 500
CHAOS = target/debug/farm-chaos
FIRST_SEED = $(if $(SEED),--seed $(SEED))
# Scripts from before `make verify` ran shellcheck.
UNLINTED = $(patsubst %,scripts/%.sh,debian filter guest-disk on-kernel packages planted test-mirrors)

.PHONY: help build install packages release build-lab build-chaos filter test test-all test-kernel test-mirrors mirror-campaign mirror-bench chaos soak truth sim planted leaks fuzz bench crash splits verify advisories fix demo figures pages lab-up lab-down lab-status

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# Packages for one purpose, and what else it needs of the machine; quick when nothing is missing.
setup-%:
	@scripts/setup.sh $*

build: setup-build ## the daemon and the command line, release
	$(CARGO) build --locked --release

filter: setup-filter ## rebuild the XDP program, after a change of dataplane/ebpf or dataplane/common: commit what it writes
	@scripts/filter.sh

install: ## what make build built, into DESTDIR: below PREFIX, which is /usr
	@test -x $(BUILT)/farmd -a -x $(BUILT)/farmctl || { echo "nothing to install in $(BUILT): run make build" >&2; exit 1; }
	install -D -m 0755 -t $(DESTDIR)$(PREFIX)/bin $(BUILT)/farmd $(BUILT)/farmctl
	install -D -m 0644 -t $(DESTDIR)$(PREFIX)/lib/systemd/system conf/farmd.service conf/farm-applications.service conf/farm-witness.service
	sed -i 's|=/usr/bin/farm|=$(PREFIX)/bin/farm|' $(DESTDIR)$(PREFIX)/lib/systemd/system/farm*.service
	install -D -m 0644 -t $(DESTDIR)$(PREFIX)/lib/sysctl.d conf/99-farm-sysctl.conf
	sed 's|/usr/bin/farm|$(PREFIX)/bin/farm|g' conf/farm.dpkg | install -D -m 0644 /dev/stdin $(DESTDIR)/etc/dpkg/dpkg.cfg.d/farm
	install -D -m 0644 -t $(SHARE)/farm conf/farmd.toml conf/witness.toml conf/prometheus-rules.yml conf/grafana-farm.json conf/selinux/*.cil
	cp -r conf/modules conf/routing $(SHARE)/farm
	rm -r $(SHARE)/farm/modules/shared
	for bin in $(SHARE)/farm/modules/*/bin; do cp conf/modules/shared/bin/* $$bin; done
	for script in $(SHARE)/farm/modules/*/bin/start_prim; do rm $${script%/*}/{prestart,server}; done
	chmod -R u=rwX,go=rX $(SHARE)/farm
	install -D -m 0644 LICENSE $(SHARE)/doc/farm/copyright
	gzip -9nc CHANGELOG.md | install -D -m 0644 /dev/stdin $(SHARE)/doc/farm/changelog.gz
	$(BUILT)/farmctl completions bash | install -D -m 0644 /dev/stdin $(SHARE)/bash-completion/completions/farmctl
	$(BUILT)/farmctl completions zsh | install -D -m 0644 /dev/stdin $(SHARE)/zsh/vendor-completions/_farmctl
	$(BUILT)/farmctl completions fish | install -D -m 0644 /dev/stdin $(SHARE)/fish/vendor_completions.d/farmctl.fish
	install -d $(SHARE)/man/man1 $(SHARE)/man/man8
	$(BUILT)/farmctl man $(SHARE)/man/man1
	$(BUILT)/farmd man $(SHARE)/man/man8
	find $(SHARE)/man/man1 $(SHARE)/man/man8 -name 'farm*.[18]' -exec gzip -9nf {} +

packages: setup-packages ## farm.deb and farm.rpm, into target/packages
	@scripts/packages.sh

release: setup-release ## packages, programs, checksums and a software bill of materials, into target/release-files
	@scripts/release.sh

# The same profile as the tests, so that a fresh machine builds once.
build-lab: setup-demo
	$(CARGO) build --locked $(BINARIES)

build-chaos: setup-chaos
	$(CARGO) build --locked $(BINARIES) -p farm-harness

test: setup-test ## the tests of every change
	@scripts/test.sh

test-all: setup-test-all ## every test, but only a few faults of mirrors: hours. PARTS selects among fast, slow and guests
	@scripts/test.sh all

test-kernel: setup-test ## the XDP program and a small farm on stock kernels of Debian, in QEMU
	@scripts/test-kernel.sh load
	@scripts/test-kernel.sh old
	@scripts/test-kernel.sh farm

test-mirrors: setup-mirrors ## every fault and scenario of mirror modules, in QEMU: hours
	@scripts/test-mirrors.sh all

mirror-campaign: setup-mirrors ## FAULTS faults in a row, which is 200, for each engine; SEED repeats an order, MINUTES and FROM divide it
	@scripts/test-mirrors.sh campaign

mirror-bench: setup-mirrors ## failover, swap and throughput of PostgreSQL on a mirror, in QEMU
	@scripts/test-mirrors.sh bench

chaos: build-chaos ## random faults on real farms for 15 minutes; reports in target/chaos
	$(CHAOS) run --minutes 15 $(FIRST_SEED)

soak: build-chaos ## the same for HOURS hours, which is 2, with the release build and the latest release; RESUME=FOLDER continues
	$(CARGO) build --locked --release $(BINARIES)
	released=$$(scripts/released.sh) && FARM_BIN_DIR=$(CURDIR)/target/release $(CHAOS) run --released "$$released/farmd" \
		--minutes $$((60 * $(HOURS))) $(FIRST_SEED) $(if $(RESUME),--resume $(RESUME))

# Optimised daemons, because several farms of debug builds overload two cores.
truth: build-chaos ## whether the status is true in EPISODES generated incidents, which is 100
	$(CARGO) build --locked --release $(BINARIES)
	FARM_BIN_DIR=$(CURDIR)/target/release $(CHAOS) truth --episodes $(EPISODES) $(FIRST_SEED)

sim: setup-build ## SEEDS random schedules in the simulation, which is 500
	$(CARGO) run --locked -p farm-harness -- sim --seeds $(SEEDS) $(FIRST_SEED)

planted: build-chaos ## plants each bug in turn, and measures how long it takes to catch it
	$(CHAOS) planted
	@scripts/planted.sh

leaks: build-chaos ## restarts a daemon 100 times, and looks for leaks
	$(CHAOS) leaks

bench: setup-bench ## the figures, into BENCH_OUT, which is bench.json (BENCH_ARGS="--runs 5" for a shorter look)
	$(CARGO) build --locked --profile $(PROFILE) $(BINARIES)
	$(CARGO) run --locked --profile $(PROFILE) -p farm-lab -- bench --out $(BENCH_OUT) $(BENCH_ARGS)

figures: BENCH_OUT = docs/bench.json
figures: bench ## the figures of the documents again; it takes hours
	$(CARGO) run --locked --profile $(PROFILE) -p farm-lab -- pages

pages: ## the generated tables and the plot, from the results in docs and from conf/farmd.toml
	$(CARGO) run --locked -p farm-lab -- pages

fuzz: setup-test ## looks for a frame that is judged wrongly, for FARM_FUZZ_SECONDS, which is 600
	@scripts/fuzz.sh

crash: setup-test ## power cuts, torn writes, failed fsyncs: many more than in make test
	FARM_CRASH_SEED=$${FARM_CRASH_SEED:-$$RANDOM} FARM_CRASH_POINTS=$${FARM_CRASH_POINTS:-5000} $(CARGO) test --locked --release -p farm-store --test crash

splits: setup-test ## every way to split a cluster, and the table of their outcomes
	FARM_RECORD_SPLITS=$(CURDIR)/docs/splits.json $(CARGO) test --locked --workspace --test suite splits:: -- --include-ignored
	$(CARGO) run --locked -p farm-lab -- pages

verify: setup-verify ## format, dependencies, lints, documentation; changes nothing
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path dataplane/ebpf/Cargo.toml
	shellcheck -x $(filter-out $(UNLINTED),$(wildcard scripts/*.sh)) raft-node/module/src/safekit/safekit.sh conf/routing/attract/*
	$(CARGO) deny --locked check bans licenses sources
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" $(CARGO) doc --locked --workspace --no-deps

advisories: setup-verify ## known vulnerabilities of the dependencies; downloads the list of RustSec
	$(CARGO) deny --locked check advisories

fix: setup-build ## what verify would complain about, where a tool can fix it
	$(CARGO) clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all
	$(CARGO) fmt --manifest-path dataplane/ebpf/Cargo.toml

demo: build-lab ## three servers, one address, four faults
	target/debug/farm-lab demo $(DEMO_ARGS)
	@printf '\nTo see such a farm in your browser, run: make lab-up\n' >&2

lab-up: build-lab ## a farm of NODES nodes in network namespaces (MODE=directed|flood), with a link to its console
	target/debug/farm-lab up --nodes $(NODES) --mode $(MODE) --console

lab-down: build-lab ## take it down
	target/debug/farm-lab down

lab-status: build-lab ## what is up
	target/debug/farm-lab status
