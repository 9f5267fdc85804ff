# kvraft: every target says what it does; `make help` lists them.
SHELL := /bin/bash
VENV := .venv
BIN := $(VENV)/bin
PYTHON ?= $(shell for p in python3.14 python3.13 python3.12 python3.11 python3; do \
	$$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$p && break; done)
# The contract; what nodes say to each other and keep; and what etcd's clients say.
PUBLIC_PROTOS := $(wildcard protos/kvraft/v1/*.proto)
GENERATED := kvraft/v1 kvraft/internal/v1 kvraft/etcd/v3
PROTOS := $(foreach part,$(GENERATED),$(wildcard protos/$(part)/*.proto))
PROTOC := $(BIN)/python -m grpc_tools.protoc -I protos

.DEFAULT_GOAL := help

# Nodes are processes, and start in half the time from modules that are compiled.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help
help: ## this list
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/' | expand -t 16

.PHONY: install
install: $(VENV)/.installed ## everything into .venv, with development tools

$(VENV)/.installed: pyproject.toml
	@test -n "$(PYTHON)" || { echo "kvraft needs Python 3.11 or newer (set PYTHON=...)" >&2; exit 1; }
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@echo "installing kvraft into $(VENV) ..."
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[dev]'
	@touch $@

# Large tools, for the tests and the documentation alone.
$(VENV)/.installed-tools: $(VENV)/.installed
	@echo "installing what tests and documentation want besides ..."
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[tools]'
	@touch $@

.PHONY: tools
tools: $(VENV)/.installed-tools

IF_GO := command -v go > /dev/null || { echo "SKIPPED clients/go/kvraft/v1: go is not installed"; exit 0; };

.PHONY: protos
protos: install ## make kvraft/*/v* and, where go is installed, clients/go/kvraft/v1 from protos/
	@tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	$(PROTOC) --python_out=$$tmp --pyi_out=$$tmp --grpc_python_out=$$tmp $(PROTOS) && \
	rm -f $(GENERATED:%=%/*_pb2*) && cp -r $$tmp/kvraft/. kvraft/
	@$(IF_GO) rm -f clients/go/kvraft/v1/*.pb.go && cd clients/go && ../../$(BIN)/buf generate

.PHONY: protos-check
protos-check: install ## prove that the generated code is what protos/ makes
	@tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	$(PROTOC) --python_out=$$tmp --pyi_out=$$tmp --grpc_python_out=$$tmp $(PROTOS) && \
	for part in $(GENERATED); do \
		diff -r --exclude=__init__.py --exclude=__pycache__ $$tmp/$$part $$part \
		|| { echo "$$part is not current: run make protos" >&2; exit 1; }; \
	done
	@$(IF_GO) tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	cd clients/go && ../../$(BIN)/buf generate --output $$tmp && diff -r $$tmp/kvraft/v1 kvraft/v1 \
	|| { echo "clients/go/kvraft/v1 is not current: run make protos" >&2; exit 1; }

.PHONY: protos-lint
protos-lint: install ## buf's STANDARD lint over protos/
	cd protos && ../$(BIN)/buf lint

.PHONY: protos-breaking
protos-breaking: install ## check protos/ for breaking changes against every release
	@$(BIN)/python -m pytest -q tests/compat/test_protos.py

.PHONY: docs
docs: install ## the documentation as a site, in dist/docs/site, with all that is made from the code
	@$(BIN)/python -m tests.docs.errors_page
	@$(BIN)/python -m tests.docs.client_tables
	@$(BIN)/python -m tests.docs.metrics_page
	@$(BIN)/python -m tests.docs.openapi_document
	@$(MAKE) --no-print-directory site

# What pages link to, by its place in the checkout.
SITE := README.md CHANGELOG.md SECURITY.md LICENSE docs deploy protos kvraft/api/reasons.py kvraft/server/ops/metrics.py \
	kvraft/gateway/http.yaml \
	tests/cluster/client_faults.py $(wildcard clients/*/README.md) $(shell git ls-files examples)

.PHONY: site
site: install tools
	@rm -rf dist/docs && mkdir -p dist/docs/source && cp docs/site.toml dist/docs/zensical.toml
	@cp -rL --parents $(SITE) dist/docs/source
	@cd dist/docs && $(abspath $(BIN))/zensical build --strict

.PHONY: docs-check
docs-check: site ## prove that what is made from the code is current, and that all links lead somewhere
	@$(BIN)/python -m pytest -q tests/unit/api/test_reasons.py tests/unit/test_client_tables.py tests/unit/server/ops/test_metrics.py

.PHONY: fmt
fmt: install ## format the code
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix --quiet .

.PHONY: lint
lint: install ## style, format, the direction of imports, sizes and maps; changes nothing
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-cache
	$(BIN)/python -m pytest -q tests/test_tidy.py

.PHONY: types
types: install tools ## mypy, strict
	$(BIN)/mypy

# Tests of clusters of real nodes, two files at a time on each processor, once all others are done, because they
# wait more than they work.
NODES := $(addprefix tests/,clients cluster compat crashpoints docs golden hostile powerloss)

.PHONY: test
test: install tools ## every test, ten minutes on 2 cores
	$(BIN)/python -m pytest -m 'not toolchain and not nightly' --numprocesses=auto --dist=worksteal $(NODES:%=--ignore=%)
	$(BIN)/python -m pytest -m 'not toolchain and not nightly' --numprocesses=$$((2 * $$(getconf _NPROCESSORS_ONLN))) --dist=loadscope $(NODES)

NEWEST := 3.14

.PHONY: test-newest
test-newest: ## what needs no nodes, on the newest Python: conda-forge has it where this machine does not
	@set -e; python=$$(command -v python$(NEWEST) || true); \
	if [ -z "$$python" ] && command -v micromamba > /dev/null; then \
		python=$(abspath $(VENV))/conda-python/bin/python; \
		test -x $$python || micromamba create --yes --quiet --prefix $(VENV)/conda-python --channel conda-forge python=$(NEWEST); \
	fi; \
	test -n "$$python" || { echo "SKIPPED: there is no Python $(NEWEST), and no micromamba to install it" >&2; exit 0; }; \
	test -x $(VENV)/newest/bin/python || $$python -m venv $(VENV)/newest; \
	$(VENV)/newest/bin/python -m pip install --quiet --disable-pip-version-check --editable '.[dev]'; \
	$(VENV)/newest/bin/python -m pytest -m 'not toolchain and not nightly' --numprocesses=auto --dist=worksteal tests/unit

.PHONY: test-oldest
test-oldest: install ## the command line and the disk, on the oldest libraries that pyproject.toml lets in
	@test -x $(VENV)/oldest/bin/python || $(BIN)/python -m venv $(VENV)/oldest
	@$(BIN)/uv pip install --quiet --python $(VENV)/oldest/bin/python --resolution lowest-direct --editable '.[console,gateway,tracing]'
	@$(BIN)/uv pip install --quiet --python $(VENV)/oldest/bin/python hypothesis pytest pytest-xdist redis
	$(VENV)/oldest/bin/python -m pytest -m 'not nightly' --numprocesses=auto --dist=worksteal tests/cli tests/unit/storage

.PHONY: clients
clients: install ## the libraries in clients/, examples/ and etcd's clients, of the languages that are installed here
	$(BIN)/python -m pytest -m 'toolchain and not nightly' --numprocesses=auto --dist=loadscope tests/clients \
		tests/cluster/test_etcd.py tests/cluster/test_load_generator.py

SEEDS ?= 1..300

.PHONY: mail-import
mail-import: install ## import FILE=messages.jsonl.gz on real nodes while its recipients read and leaders are killed
	@$(BIN)/python -m tests.cluster.mail_import $(FILE)

.PHONY: golden
golden: install ## keep a data directory and messages of this version, for later ones to read; before a release
	@$(BIN)/python -m tests.golden

.PHONY: sim
sim: install ## simulated clusters: SEED=7 replays one run with its trace (SEED='7 15': 15 s of faults), SEEDS=1..500 runs many
	@$(BIN)/python -m tests.sim $(or $(SEED),$(SEEDS))

.PHONY: mutants
mutants: install ## put known bugs in, one at a time, and see the simulator find each
	@$(BIN)/python -m tests.sim.mutants

.PHONY: crashpoints
crashpoints: install ## SIGKILL, EIO and ENOSPC at every disk call of real nodes (needs strace)
	@$(BIN)/python -m tests.crashpoints

.PHONY: powerloss
powerloss: install ## disks that a power cut could leave of real runs, opened and checked (needs strace)
	@$(BIN)/python -m tests.powerloss

.PHONY: etcd-clients
etcd-clients: install ## etcd's own clients against real nodes whose leaders are killed (needs go)
	@$(BIN)/python -m pytest -q tests/cluster/etcd_clients.py tests/cluster/test_etcd.py

KEYS ?= 100000
QUEUES ?= 10000

.PHONY: restore-drill
restore-drill: install ## back up a cluster under load, destroy it, restore it, and count (KEYS=, QUEUES=)
	@$(BIN)/python -m tests.cluster.restore_drill $(KEYS) $(QUEUES)

MINUTES ?= 60

.PHONY: nightly
nightly: install ## every long proof, random ones for MINUTES=60 with seeds that were never tried
	@$(BIN)/python -m tests.nightly $(MINUTES)

.PHONY: chart
chart: ## what the Helm chart makes of the values in tests/deploy (needs helm)
	@set -e; command -v helm > /dev/null || { echo "helm is not installed" >&2; exit 1; }; \
	for values in tests/deploy/*.values.yaml; do \
		helm template chat deploy/helm/kvraft --namespace messages --values $$values > $${values/.values/}; \
	done

.PHONY: release
release: install ## dist/: wheel, source and the contract as descriptors, the same bytes wherever they are built
	@rm -rf dist && $(BIN)/python -m hatchling build
	@$(PROTOC) --include_imports --include_source_info --descriptor_set_out=dist/kvraft.binpb $(PUBLIC_PROTOS)
	@cd dist && sha256sum * > SHA256SUMS && cat SHA256SUMS

.PHONY: sbom
sbom: install ## dist/kvraft.cdx.json: everything that is installed with kvraft, as CycloneDX, and what is known to be wrong with it
	@mkdir -p dist && $(BIN)/python -m pip_audit --skip-editable --format cyclonedx-json --output dist/kvraft.cdx.json

.PHONY: demo
demo: install ## three nodes, people who write to one another, a killed leader, and a count
	$(BIN)/kvraft demo

# What `make bench-peers` runs beside kvraft: Go builds the load generator, etcd and nats-server, of the versions in its
# go.mod; conda-forge has the others. Where one is missing the comparison says so.
PEERS := $(abspath $(VENV))/peers
GENERATOR := bench/generator

$(PEERS)/.installed: $(GENERATOR)/go.mod
	@command -v go > /dev/null || { echo "the load generator needs Go: https://go.dev/dl" >&2; exit 1; }
	@echo "building etcd and nats-server, and installing RabbitMQ and Redis ..."
	@GOBIN=$(PEERS) go -C $(GENERATOR) install tool && mv $(PEERS)/server $(PEERS)/etcd
	@! command -v micromamba > /dev/null || \
		micromamba create --yes --quiet --prefix $(PEERS)/conda --channel conda-forge rabbitmq-server redis-server
	@touch $@

$(PEERS)/generator: $(PEERS)/.installed $(wildcard $(GENERATOR)/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $@ .

$(VENV)/.installed-bench: $(VENV)/.installed
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[bench]'
	@touch $@

RUNS ?= 5
SECONDS_EACH ?= 2
OPERATIONS ?= put get send
CALLERS ?= 1 64 256 1000

.PHONY: bench-peers
bench-peers: install $(VENV)/.installed-bench $(PEERS)/generator ## beside etcd, JetStream, RabbitMQ and Redis, in turns (OPERATIONS=put CALLERS=64 for a part; RUNS=, SECONDS_EACH=; BEFORE=the kvraft command of another version)
	@PATH=$(PEERS):$(PEERS)/conda/bin:/usr/lib/rabbitmq/bin:$$PATH $(BIN)/python -m bench.peers \
		--runs=$(RUNS) --seconds=$(SECONDS_EACH) $(OPERATIONS:%=--operation=%) $(CALLERS:%=--callers=%) $(BEFORE:%=--before=%)

.PHONY: bench-latency
bench-latency: install ## messages from end to end at a steady rate, and while the leader is killed
	$(BIN)/python -m bench.latency

.PHONY: bench-failover
bench-failover: install ## from the death of a leader under load to the next write, thirty times
	$(BIN)/python -m bench.failover

.PHONY: bench-idle
bench-idle: install ## what 10,000 browsers that wait cost a gateway, and others meanwhile
	$(BIN)/python -m bench.idle

.PHONY: bench-flush
bench-flush: install ## what a put takes while the nodes write a million rows to their files
	$(BIN)/python -m bench.flush

.PHONY: bench-cost
bench-cost: install ## what an operation costs leader and followers: processor, switches, system calls, turns, fsyncs, bytes
	@mkdir -p dist && $(BIN)/python -m bench.cost --json dist/cost.json

.PHONY: bench-hostile
bench-hostile: install ## what floods of bad clients cost a good one, and the node
	$(BIN)/python -m tests.hostile

USERS ?= 10000 100000

.PHONY: bench-migration
bench-migration: install ## time and peak heap of a migration from data format 2 (USERS=)
	$(BIN)/python -m bench.migration $(USERS:%=--users=%)

.PHONY: scale
scale: install ## what does not stay flat: USERS=1000000, or several sizes
	$(BIN)/python -m bench.scale $(foreach users,$(USERS),--users=$(users))

.PHONY: check
check: lint types protos-check protos-lint protos-breaking docs-check ## all read-only checks

.PHONY: clean
clean: ## remove what was made, except data
	rm -rf $(VENV) dist .mypy_cache .ruff_cache .pytest_cache .hypothesis
