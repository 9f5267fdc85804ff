# `make help` lists the targets.
SHELL := /bin/bash
VENV := .venv
BIN := $(VENV)/bin
# The newest suitable interpreter, if possible an optimized one that can create a venv and compile extensions. Distributions optimize theirs,
# which saves about a fifth of the CPU time; pyenv by default does not.
IS_SUITABLE := sys.version_info >= (3, 11)
IS_PREFERRED := $(IS_SUITABLE) and __import__("ensurepip") and os.path.exists(sysconfig.get_path("include") + "/Python.h") \
	and (sys.base_prefix == "/usr" or "--enable-optimizations" in sysconfig.get_config_var("CONFIG_ARGS"))
PYTHON ?= $(shell for condition in '$(IS_PREFERRED)' '$(IS_SUITABLE)'; do \
	IFS=$$'\n'; for p in $$(type -aP python3.15 python3.14 python3.13 python3.12 python3.11 python3); do \
		"$$p" -c "import os, sys, sysconfig; sys.exit(not ($$condition))" 2> /dev/null && printf %q "$$p" && exit; \
	done; done)
# Protos: the public API, the peer and storage formats, and etcd's API.
PUBLIC_PROTOS := $(wildcard protos/kvraft/v1/*.proto)
GENERATED := kvraft/v1 kvraft/internal/v1 kvraft/etcd/v3
PROTOS := $(foreach part,$(GENERATED),$(wildcard protos/$(part)/*.proto))
LOCK := tools/packaging/constraints.txt
# Unlike its flags, pip's variables also reach the environments in which it builds packages.
LOCKED := PIP_CONSTRAINT=$(LOCK) PIP_BUILD_CONSTRAINT=$(LOCK)
# `install` builds the C extensions itself, so that warnings are visible. Python compiles the few modules that it imports.
PIP := $(LOCKED) $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile
# Installs the checkout with the extras $(1). pip records the checkout's path in a .pth file, and Python cannot start if the
# locale lacks one of its characters, so a path that is not ASCII is then made relative. With --use-pep517, pip builds every
# package before it writes that file.
install-kvraft = KVRAFT_COMPILE=0 $(PIP) --use-pep517 --editable $(1) && \
	for file in $$(LC_ALL=C grep -l '[^ -~]' $(VENV)/lib/python*/site-packages/*kvraft.pth); do \
		printf '%s\n' ../../../.. ../../../../cli > $$file; \
	done
PROTOC := $(BIN)/python -m grpc_tools.protoc -I protos

.DEFAULT_GOAL := help
# A failed `python -m venv` leaves an interpreter without pip.
.DELETE_ON_ERROR:

# Cached bytecode halves a node's startup time.
unexport PYTHONDONTWRITEBYTECODE
# The sources and the checkout's path are in UTF-8, whatever the locale.
export PYTHONUTF8 := 1

.PHONY: help
help: ## List the targets
	@grep -hE '^[a-zA-Z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/' | expand -t 16

.PHONY: install
install: $(VENV)/.installed extensions ## Install kvraft and the development tools into .venv, and compile all C extensions

.PHONY: extensions
extensions: $(VENV)/.installed-cython ## Compile all C extensions, which takes a few minutes the first time
	@$(BIN)/python tools/packaging/extensions.py

.PHONY: transport
transport: $(VENV)/.installed-cython
	@$(BIN)/python tools/packaging/extensions.py --transport

# These install only what their command uses, and compile only the transport. The compiler runs while pip downloads.
QUICK_INSTALLS := install-demo install-quickstart install-test
.PHONY: $(QUICK_INSTALLS)
$(QUICK_INSTALLS): install-%:
	@$(MAKE) --silent --no-print-directory $(if $(filter -j%,$(MAKEFLAGS)),,--jobs=2) $(VENV)/.installed-$* transport

# Beside another goal, that second make would install into the same environment at the same time.
ifneq ($(and $(word 2,$(MAKECMDGOALS)),$(filter demo demo-cells quickstart test $(QUICK_INSTALLS),$(MAKECMDGOALS))),)
.NOTPARALLEL:
endif

.PHONY: quickstart
quickstart: install-quickstart ## Install what the quickstart and the tutorial use into .venv

$(BIN)/python:
	@test -n "$(PYTHON)" || { echo "kvraft needs Python 3.11 or newer (set PYTHON=...)" >&2; exit 1; }
	@echo "creating $(VENV) ..."
	@$(PYTHON) -m venv $(VENV)

$(VENV)/.installed-cython: pyproject.toml $(LOCK) | $(BIN)/python location-check
	@echo "installing kvraft into $(VENV) ..."
	@$(PIP) cython
	@pwd -P > $@

# A virtual environment contains absolute paths.
.PHONY: location-check
location-check:
	@test ! -s $(VENV)/.installed-cython || test "$$(< $(VENV)/.installed-cython)" -ef . || \
		{ echo "the checkout has been moved or copied since $(VENV) was created: run make clean first" >&2; exit 1; }

# Each of the following installations includes those before it.
$(VENV)/.installed-demo: $(VENV)/.installed-cython
	@$(call install-kvraft,.)
	@touch $@

$(VENV)/.installed-quickstart: $(VENV)/.installed-cython
	@$(call install-kvraft,'.[quickstart]')
	@touch $(VENV)/.installed-demo $@

$(VENV)/.installed-test: $(VENV)/.installed-cython
	@$(call install-kvraft,'.[test]')
	@touch $(VENV)/.installed-{demo,quickstart} $@

$(VENV)/.installed: $(VENV)/.installed-cython
	@echo "installing the development tools into $(VENV) ..."
	@$(call install-kvraft,'.[dev]')
	@touch $(VENV)/.installed-{demo,quickstart,test} $@

# Large dependencies needed only by the acceptance tests and the documentation.
$(VENV)/.installed-tools: $(VENV)/.installed
	@echo "installing test and documentation tools ..."
	@$(call install-kvraft,'.[tools]')
	@touch $@

.PHONY: tools
tools: $(VENV)/.installed-tools

.PHONY: lock
lock: | $(BIN)/python ## Update the locked Python dependencies after a change of pyproject.toml (OPTIONS=--upgrade for newer versions)
	@touch $(LOCK) && $(PIP) uv
	@$(BIN)/uv pip compile --quiet --universal --python-version=$(OLDEST) --all-extras --group=build --no-annotate \
		--custom-compile-command='make lock' --output-file=$(LOCK) $(OPTIONS) pyproject.toml

IF_GO := command -v go > /dev/null || { echo "SKIPPED clients/go/kvraft/v1: go is not installed"; exit 0; };
IF_NPM := command -v npm > /dev/null || { echo "SKIPPED clients/chat: npm is not installed"; exit 0; };

.PHONY: protos
protos: install ## Generate Python code from protos/, and Go code if Go is installed
	@tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	$(BIN)/python -m tools.codegen.stubs $$tmp $(PROTOS) && \
	rm -f $(GENERATED:%=%/*_pb2*) && cp -r $$tmp/kvraft/. kvraft/
	@$(BIN)/python -m tools.codegen.field_numbers
	@$(BIN)/python -m tools.codegen.result_types
	@$(IF_GO) rm -f clients/go/kvraft/v1/*.pb.go && cd clients/go && ../../$(BIN)/buf generate

.PHONY: protos-check
protos-check: install ## Check that the generated code matches protos/
	@tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	$(BIN)/python -m tools.codegen.stubs $$tmp $(PROTOS) && \
	for part in $(GENERATED); do \
		diff -r --exclude=__init__.py --exclude=__pycache__ $$tmp/$$part $$part \
		|| { echo "$$part is not current: run make protos" >&2; exit 1; }; \
	done
	@$(IF_GO) tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && \
	cd clients/go && ../../$(BIN)/buf generate --output $$tmp && diff -r $$tmp/kvraft/v1 kvraft/v1 \
	|| { echo "clients/go/kvraft/v1 is not current: run make protos" >&2; exit 1; }

.PHONY: protos-lint
protos-lint: install ## Lint protos/ with buf's STANDARD rules
	cd protos && ../$(BIN)/buf lint

.PHONY: protos-breaking
protos-breaking: install ## Check protos/ for breaking changes against every release
	@$(BIN)/python -m pytest -q tests/compat/test_protos.py

.PHONY: docs
docs: install ## Regenerate the reference pages and build the site in dist/docs/site
	@set -e; for generator in errors_page client_tables metrics_page openapi_document api_pages limits_page \
		configuration_page kvctl_page kvctl_json_page monitoring_page \
		sync_services python_api; do $(BIN)/python -m tools.codegen.$$generator; done
	@$(IF_NPM) npm --silent --prefix clients/chat ci && $(BIN)/python -m tools.codegen.chat_api
	@$(MAKE) --no-print-directory site

# Files that the pages link to.
SITE = README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE docs deploy protos kvraft/api/reasons.py kvraft/server/ops/metrics.py \
	kvraft/api/limits.py kvraft/gateway/http.yaml kvraft/gateway/metrics.py kvraft/gateway/openapi.json \
	tests/cluster/programs/client_faults.py bench/README.md $(wildcard clients/*/README.md) $(shell git ls-files examples)

.PHONY: site
site: install tools
	@rm -rf dist/docs && mkdir -p dist/docs/source && cp docs/site.toml dist/docs/zensical.toml
	@cp -rL --parents $(SITE) dist/docs/source
	@cd dist/docs && ../../$(BIN)/zensical build --strict

.PHONY: docs-check
docs-check: site ## Check that all links resolve; `make test` checks that generated pages are current

.PHONY: fmt
fmt: install ## Format the code and apply lint fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix --quiet .

.PHONY: lint
lint: install tidy ## Check style, formatting, import layers, size limits and package overviews
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-cache

.PHONY: tidy
tidy: install
	$(BIN)/python -m pytest -q tests/repository/test_tidy.py

.PHONY: types
types: install tools ## Check types with mypy in strict mode, also for the oldest supported Python
	$(BIN)/mypy
	@# The environment lacks the backports that the oldest version imports.
	$(BIN)/mypy --python-version=$(OLDEST) --ignore-missing-imports --no-warn-return-any --no-warn-unused-ignores

# tests/support/suites.py assigns each test to a suite. Tests on real processes often wait, so there are more workers than cores.
CORES = $$($(BIN)/python tools/packaging/cores.py)
IN_PROCESS := -m pytest --numprocesses=$$((3 * $(CORES) / 2)) --dist=loadscope --no-loadscope-reorder
UNMARKED := $(IN_PROCESS) -m 'not (nightly or release or acceptance or needs)'
REAL_PROCESSES := -m pytest --numprocesses=$$((2 * $(CORES))) --dist=loadscope --no-loadscope-reorder

# pytest would load kvraft's plugin, and therefore compile all of kvraft a second time, to rewrite its assertions.
.PHONY: test
test: install-test ## Run the main suite, on interpreted modules unless you have compiled them; needs only Python and make
	$(BIN)/python $(IN_PROCESS) --suite=main --disable-plugin-autoload -p xdist -p hypothesispytest

.PHONY: test-acceptance
test-acceptance: install tools ## Run the other short tests, on compiled nodes; some need programs such as git, Go or Chromium
	$(BIN)/python $(REAL_PROCESSES) --suite=acceptance

# Their results do not depend on real time, so they can run beside any load.
SIMULATED := tests/sim tests/compat/golden/test_replay.py tests/docs/test_capacity.py

.PHONY: test-release
test-release: install tools ## Run the long real-process tests, upgrades from older releases, and third-party programs
	$(BIN)/python $(REAL_PROCESSES) --suite=release $(SIMULATED:%=--ignore=%)

.PHONY: test-simulated
test-simulated: install tools ## Run the long simulations, and replay the logs of older releases
	$(BIN)/python -m pytest --numprocesses=$(CORES) --dist=worksteal --suite=release $(SIMULATED)

.PHONY: clients
clients: install tools ## Run both gates' tests of the client libraries and the chat SDK
	$(BIN)/python $(REAL_PROCESSES) -m 'not nightly' tests/clients tests/compat/libraries --ignore=tests/clients/interop

FALLBACK_TESTS := $(foreach name,auth contract descriptors forged_peers limits media tls,tests/cluster/*/test_$(name).py)

.PHONY: test-fallback
test-fallback: install ## Run the contract, limit and security tests on nodes as they run without a C compiler
	KVRAFT_TRANSPORT=grpcio KVRAFT_PURE_PYTHON=1 $(BIN)/python -m pytest -m 'not nightly and not needs' \
		--numprocesses=$$((2 * $(CORES))) --dist=loadscope $(FALLBACK_TESTS)

# Sets the shell variable `python` to the interpreter of version $(1): the installed one, conda-forge's, or none.
FIND_PYTHON = python=python$(1); \
	if ! $$python -c '' 2> /dev/null; then \
		prefix=./$(VENV)/conda-python$(1); python=$$prefix/bin/python; \
		if command -v micromamba > /dev/null; then \
			test -x $$python || micromamba create --yes --quiet --prefix $$prefix --channel conda-forge python=$(1) pip; \
		else \
			python=; echo "SKIPPED: there is no Python $(1), and no micromamba to install it" >&2; \
		fi; \
	fi
# Creates the empty environment $(2) with Python $(1).
create-environment = set -e; $(call FIND_PYTHON,$(1)); $(BIN)/uv venv --quiet --clear --python "$${python:?}" $(2)

OLDEST := 3.11
NEWEST := 3.15
# `test` runs these suites on the interpreted modules, and `test-newest` on the compiled ones.
COMPILED := $(addprefix tests/unit/,machine storage node/deliveries node/admission rpc/users rpc/validation rpc/devices \
	peers/test_unreachable_cell.py)
NOT_ON_NEWEST := $(addprefix tests/unit/,cli native property typing)
# GCC 14 rejects these, whereas earlier versions only warn.
C_ERRORS := incompatible-pointer-types int-conversion implicit-function-declaration implicit-int

$(VENV)/.installed-newest: $(VENV)/.installed
	@$(call create-environment,$(NEWEST),$(VENV)/newest)
	@touch $@

.PHONY: install-newest
install-newest: $(VENV)/.installed-newest
	@KVRAFT_COMPILE=0 $(BIN)/uv pip install --quiet --python $(VENV)/newest/bin/python --upgrade --editable '.[dev]'
	@CFLAGS='-O0 $(C_ERRORS:%=-Werror=%)' $(VENV)/newest/bin/python tools/packaging/extensions.py

.PHONY: test-newest
test-newest: install-newest ## Run the unit and gateway tests on the newest dependencies and Python (from conda-forge if not installed)
	KVRAFT_TEST_COMPILED=1 $(VENV)/newest/bin/python $(UNMARKED) $(COMPILED)
	$(VENV)/newest/bin/python $(UNMARKED) tests/unit tests/repository/test_launcher.py \
		tests/cluster/gateway/test_gateway.py tests/cluster/gateway/test_devices.py $(COMPILED:%=--ignore=%) $(NOT_ON_NEWEST:%=--ignore=%)
	$(VENV)/newest/bin/python $(UNMARKED) tests/unit/cli/test_std_streams.py

.PHONY: coverage
coverage: install-newest ## Measure the branch coverage of both gates' tests, and list the missed branches in dist/missed-branches.txt
	@KVRAFT_COMPILE=0 $(BIN)/uv pip install --quiet --python $(VENV)/newest/bin/python --editable '.[tools]'
	@mkdir -p dist && export KVRAFT_PURE_PYTHON=1 python=$(VENV)/newest/bin/python && \
	$$python -m tests.support.branches dist/missed-branches.txt $$python -m pytest -m 'not nightly' --numprocesses=$$((2 * $(CORES))) --dist=loadscope

.PHONY: select-tests
select-tests: install-newest ## Choose the files of `make test` by their line coverage and CPU time
	$(VENV)/newest/bin/python -m tests.support.selection --numprocesses=$(CORES) --dist=loadfile

# Not in the pass above: the oldest dependencies cannot be built for the newest Python.
.PHONY: test-oldest
test-oldest: install ## Run the kvctl and storage tests on the oldest supported Python and dependencies
	@$(call create-environment,$(OLDEST),$(VENV)/oldest)
	@KVRAFT_COMPILE=0 $(BIN)/uv pip install --quiet --python $(VENV)/oldest/bin/python --resolution lowest-direct --editable '.[console,gateway,push,tracing]'
	@$(BIN)/uv pip install --quiet --python $(VENV)/oldest/bin/python hypothesis pytest pytest-xdist redis
	$(VENV)/oldest/bin/python -m pytest -m 'not (nightly or release or acceptance)' --numprocesses=$$((3 * $(CORES) / 2)) --dist=worksteal tests/unit/cli tests/unit/storage

CLIENT := $(VENV)/client
CLIENT_TESTS := tests/unit/client tests/unit/cli

.PHONY: test-client
test-client: install ## Run the client's and kvctl's tests on the oldest dependencies of kvraft-client
	@$(call create-environment,$(OLDEST),$(CLIENT))
	@$(BIN)/uv pip compile --quiet --python $(CLIENT) --resolution lowest-direct --output-file $(CLIENT)/oldest.txt clients/python/pyproject.toml
	@$(BIN)/uv pip install --quiet --python $(CLIENT) --requirements $(CLIENT)/oldest.txt --group clients/python/pyproject.toml:test
	@KVRAFT_COMPILE=0 $(BIN)/uv pip install --quiet --python $(CLIENT) --no-deps --editable .
	$(CLIENT)/bin/python -m pytest -p tests.support.old_protobuf -m 'not (nightly or release or acceptance or needs)' --numprocesses=$$((3 * $(CORES) / 2)) --dist=worksteal $(CLIENT_TESTS)

SEEDS ?= 1..300

.PHONY: mail-import
mail-import: install ## Import FILE=messages.jsonl.gz while recipients receive and leaders are killed
	@$(BIN)/python -m tests.cluster.drills.mail_import $(FILE)

.PHONY: golden
golden: install ## Record this version's data for compatibility tests; run before a release (needs Node)
	@$(BIN)/python -m tests.compat.golden
	@$(BIN)/python -m tests.clients.chat.golden

.PHONY: sim
sim: install ## Run the simulator: SEEDS=1..300 for a range, SEED=7 to trace one run, SEED='7 15' for 15 s of faults
	@$(BIN)/python -m tests.sim $(or $(SEED),$(SEEDS))

.PHONY: sim-cells
sim-cells: SEEDS = 1..500
sim-cells: install ## Run the simulator of a sharded cluster: SEEDS=1..500 for a range, SEED=7 to trace one run
	@$(BIN)/python -m tests.sim.cells $(or $(SEED),$(SEEDS))

.PHONY: sim-differential
sim-differential: SEEDS = 1..500
sim-differential: install ## Compare one cell with three: SEEDS=1..500 for a range, SEED=7 to trace one run, LEVEL=8 for a feature level
	@$(BIN)/python -m tests.sim.differential $(or $(SEED),$(SEEDS)) $(LEVEL)

.PHONY: mutants
mutants: install ## Inject known bugs and check that the simulator detects each
	@$(BIN)/python -m tests.sim.mutants

.PHONY: crashpoints
crashpoints: install ## Inject SIGKILL, EIO and ENOSPC at each disk system call (needs strace)
	@$(BIN)/python -m tests.faults.crashpoints

.PHONY: powerloss
powerloss: install ## Test recovery from simulated power loss (needs strace)
	@$(BIN)/python -m tests.faults.powerloss

.PHONY: etcd-clients
etcd-clients: install ## Test etcd's clients during leader failover (needs Go)
	@$(BIN)/python -m pytest -q tests/cluster/drills/etcd_clients.py tests/cluster/kv/test_etcd.py

.PHONY: restore-drill
restore-drill: install tools ## Destroy one of three cells under chat load and then all, restore and verify them (SCENARIOS='archive cell cell-0 recover')
	@$(BIN)/python -m tests.cluster.drills.restore_drill $(SCENARIOS)

.PHONY: year-drill
year-drill: install ## Chat on an aged cluster through a slow backup, a restore test, erasures, a replacement and kills (needs root; VILLAGES=25)
	@$(BIN)/python -m pytest -qs tests/cluster/drills/year.py

.PHONY: fault-drill
fault-drill: install ## Measure failover from partitions, stalled disks and hangs, beside etcd (needs root; FAULTS="hang vanish" OPTIONS=--help)
	@$(BIN)/python -m tests.cluster.drills.faults $(FAULTS) $(OPTIONS)

.PHONY: kube-drill
kube-drill: install ## Run the image and the chart on a real Kubernetes under a checked load (needs root)
	@env -u KVRAFT_KUBE_QUICK $(BIN)/python -m pytest -s tests/deploy/kube

.PHONY: systemd-drill
systemd-drill: install ## Follow the manual's deployment, upgrade and recovery on real systemd under a checked load (needs root; OPTIONS="-k reboot")
	@$(BIN)/python -m pytest -s --durations=0 tests/deploy/machines $(OPTIONS)

.PHONY: expo-drill
expo-drill: install ## Bundle the manual's Expo app, and test and measure it on imitated phones (needs Node; STEPS="build test bench")
	@$(BIN)/python -m tests.clients.chat.expo $(STEPS)

.PHONY: windows-drill
windows-drill: install ## Test kvctl and the Python library on Windows Python under Wine, against real clusters (needs Wine and micromamba)
	@$(BIN)/python -m tests.clients.windows

ROUND_TRIP_MS ?= 80

.PHONY: region-drill
region-drill: install tools ## Measure logins and chats in a region far from cell 0 (Linux; ROUND_TRIP_MS=80)
	@$(BIN)/python -m tests.cluster.drills.region_drill $(ROUND_TRIP_MS)

# Atheris has no build for Python 3.15.
$(VENV)/.installed-fuzz: $(VENV)/.installed
	@$(call create-environment,3.14,$(VENV)/fuzz)
	@KVRAFT_COMPILE=0 $(BIN)/uv pip install --quiet --python $(VENV)/fuzz --constraints $(LOCK) --editable '.[fuzz,test]' cython
	@touch $@

.PHONY: fuzz
fuzz: install $(VENV)/.installed-fuzz ## Fuzz the nghttp2 transport with AddressSanitizer and UBSan (needs GCC; FUZZ_SECONDS=300)
	@$(VENV)/fuzz/bin/python -m tests.faults.hostile.fuzz $(FUZZ_SECONDS)

.PHONY: soak
soak: install ## Check that a node's memory stays flat under load, cancellations and kills (SOAK_MINUTES=30)
	@$(BIN)/python -m tests.cluster.drills.soak $(SOAK_MINUTES)

MINUTES ?= 60

.PHONY: nightly
nightly: install tools ## Run the long tests, and randomized tests with fresh seeds (MINUTES=60; PART=simulated or real)
	@$(MAKE) --no-print-directory $(VENV)/.installed-fuzz || [ "$$(uname -sm)" != "Linux x86_64" ] # optional without a wheel
	@$(BIN)/python -m tests.support.nightly $(MINUTES) $(PART)

.PHONY: chart
chart: ## Render the Helm chart with the values in tests/deploy (needs Helm)
	@set -e; command -v helm > /dev/null || { echo "helm is not installed" >&2; exit 1; }; \
	for values in tests/deploy/*.values.yaml; do \
		helm template chat deploy/helm/kvraft --namespace messages --values $$values > $${values/.values/}; \
	done

PYTHONS ?= $(OLDEST) 3.12 3.13 3.14 $(NEWEST)

.PHONY: release
release: install ## Reproducibly build the wheels, source archive, protobuf descriptors and client packages in dist/ (PYTHONS="3.11 3.12 3.13 3.14 3.15")
	@rm -rf dist && KVRAFT_COMPILE=0 $(BIN)/python -m hatchling build
	@cd clients/python && ../../$(BIN)/python -m hatchling build --directory ../../dist
	@set -e; for version in $(PYTHONS); do \
		$(call FIND_PYTHON,$$version); \
		test -z "$$python" || $(LOCKED) $(BIN)/python tools/packaging/manylinux.py dist $$python; \
	done
	@$(PROTOC) --include_imports --include_source_info --descriptor_set_out=dist/kvraft.binpb $(PUBLIC_PROTOS)
	@$(BIN)/python tools/packaging/libraries.py dist
	@cd dist && sha256sum * > SHA256SUMS && cat SHA256SUMS

.PHONY: sbom
sbom: install ## Write a CycloneDX SBOM with known vulnerabilities to dist/kvraft.cdx.json; after `make release`, it includes libnghttp2
	@mkdir -p dist && $(BIN)/python tools/packaging/sbom.py dist/kvraft.cdx.json

.PHONY: demo
demo: install-demo ## Install only kvraft, and demonstrate messaging and leader failover on 3 nodes
	$(BIN)/kvraft demo

.PHONY: demo-cells
demo-cells: install-demo ## Grow a secured cluster from 1 cell to 4 while users chat and leaders are killed
	$(BIN)/kvraft demo --cells

# Go builds the load generator, etcd with its tools, and nats-server at the versions in go.mod.
PEERS := $(VENV)/peers
# For recipes only: make would split a target at the spaces in the checkout's path.
PEERS_PATH = "$(abspath $(PEERS))"
GENERATOR := bench/generator

$(PEERS)/.installed: $(GENERATOR)/go.mod
	@command -v go > /dev/null || { echo "the load generator needs Go: https://go.dev/dl" >&2; exit 1; }
	@echo "building etcd and nats-server ..."
	@GOBIN=$(PEERS_PATH) go -C $(GENERATOR) install tool && mv $(PEERS)/server $(PEERS)/etcd
	@touch $@

$(PEERS)/generator: $(PEERS)/.installed $(wildcard $(GENERATOR)/*.go $(GENERATOR)/connect/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $(PEERS_PATH)/$(@F) .

# `python -m bench.peers --help` describes the variables and lists the contenders. Examples:
#   make bench-peers SUITE=core BEFORE=path/to/older/kvraft
#   make bench-peers CONTENDERS="etcd unary" OPERATIONS=put CALLERS=64 CONNECTIONS=64
RUNS ?= 5
SECONDS_EACH ?= $(if $(SUITE),1.5,2)
OPERATIONS ?= put get send
CALLERS ?= 1 64 256 1000

.PHONY: bench-peers
bench-peers: install $(PEERS)/generator $(PEERS)/.installed-redis ## Compare with etcd, JetStream and Redis (SUITE=core, or e.g. CONTENDERS="etcd unary" OPERATIONS=put CALLERS=64 RUNS=5 SECONDS_EACH=2 BEFORE=path/to/older/kvraft)
	@PATH=$(PEERS_PATH):$(PEERS_PATH)/redis/bin:$$PATH $(BIN)/python -m bench.peers \
		--runs=$(RUNS) --seconds=$(SECONDS_EACH) $(OPERATIONS:%=--operation=%) $(CALLERS:%=--callers=%) $(BEFORE:%=--before=%) \
		$(SUITE:%=--suite=%) $(CONTENDERS:%=--contender=%) $(CONNECTIONS:%=--connections=%)

$(PEERS)/jobs-generator: $(GENERATOR)/go.mod $(wildcard $(GENERATOR)/jobs/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $(PEERS_PATH)/$(@F) ./jobs

.PHONY: bench-jobs
bench-jobs: install $(PEERS)/.installed $(PEERS)/jobs-generator ## Compare worker pools with JetStream (OPTIONS=--help)
	@PATH=$(PEERS_PATH):$$PATH $(BIN)/python -m bench.peers.jobs $(OPTIONS)

# Dependencies of `make bench-chat`. Centrifugo is not in go.mod, which keeps its dependencies out of the generator's build.
CENTRIFUGO := github.com/centrifugal/centrifugo/v6@v6.9.1

$(PEERS)/.installed-chat: $(GENERATOR)/go.mod $(PEERS)/.installed-redis
	@echo "building Centrifugo ..."
	@GOBIN=$(PEERS_PATH) go install $(CENTRIFUGO)
	@touch $@

$(PEERS)/.installed-redis: | $(VENV)/.installed
	@echo "installing Redis ..."
	@! command -v micromamba > /dev/null || \
		micromamba create --yes --quiet --prefix $(PEERS_PATH)/redis --channel conda-forge redis-server
	@mkdir -p $(@D) && touch $@

$(PEERS)/.installed-ejabberd: | $(VENV)/.installed
	@echo "unpacking Debian's ejabberd and PostgreSQL ..."
	@$(BIN)/python -m bench.chat.debian
	@touch $@

$(PEERS)/chat: $(GENERATOR)/go.mod $(wildcard $(GENERATOR)/chat/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $(PEERS_PATH)/$(@F) ./chat

# `python -m bench.chat --help` describes the options. The peers are installed only if they take part. Examples:
#   make bench-chat SCENARIOS=reconnect CONTENDERS=device
#   make bench-chat SCENARIOS=saturation CONTENDERS="device cached-hook hook" OPTIONS=--in-flight=300
#   make bench-chat SCENARIOS=saturation CONTENDERS=device OPTIONS="--rounds=1 --seconds=30 --pids"
.PHONY: bench-chat
bench-chat: install $(PEERS)/chat $(if $(filter centrifugo,$(or $(CONTENDERS),centrifugo)),$(PEERS)/.installed-chat) $(if $(filter ejabberd,$(or $(CONTENDERS),ejabberd)),$(PEERS)/.installed-ejabberd) ## Compare chat through a gateway with Centrifugo and ejabberd (SCENARIOS="saturation fan-out idle" CONTENDERS="device rest centrifugo ejabberd" OPTIONS=--help)
	@PATH=$(PEERS_PATH):$(PEERS_PATH)/redis/bin:$$PATH $(BIN)/python -m bench.chat --generator=$(PEERS_PATH)/chat \
		$(SCENARIOS:%=--scenario=%) $(CONTENDERS:%=--contender=%) $(BEFORE:%=--before=%) $(OPTIONS)

$(PEERS)/features: $(GENERATOR)/go.mod $(wildcard $(GENERATOR)/features/*.go $(GENERATOR)/connect/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $(PEERS_PATH)/$(@F) ./features

# The Python clients of etcd and NATS. They stay outside the venv's packages, and use its grpcio and protobuf.
$(PEERS)/.installed-python: | $(VENV)/.installed
	@$(BIN)/uv pip install --quiet --python $(BIN)/python --target $(PEERS)/python --no-deps aetcd==1.0.0 nats-py==2.17.0
	@touch $@

.PHONY: bench-features
bench-features: install $(addprefix $(PEERS)/,.installed .installed-chat .installed-python features jobs-generator chat) ## Time every feature through every interface, beside a peer (needs Go; OPTIONS=--help)
	@PATH=$(PEERS_PATH):$(PEERS_PATH)/redis/bin:$$PATH PYTHONPATH=$(PEERS_PATH)/python $(BIN)/python -m bench.features $(OPTIONS)

.PHONY: bench-replay
bench-replay: install $(PEERS)/chat ## Count a replica's instructions per chat message, and fail above the budget (needs Go and Valgrind; BEFORE=path/to/older/kvraft)
	$(BIN)/python -m bench.replay --generator=$(PEERS_PATH)/chat $(BEFORE:%=--before=%) $(OPTIONS)

.PHONY: build-sdk
build-sdk:
	@for each in clients/chat examples/encrypted; do \
		npm --silent --prefix $$each ci && npm --silent --prefix $$each run build || exit; \
	done

.PHONY: bench-hub
bench-hub: install $(PEERS)/chat $(if $(findstring sdk,$(OPTIONS)),build-sdk) ## Measure a leader's work per message as one of many cells (needs Go, GCC and Valgrind; BEFORE=path/to/older/kvraft OPTIONS=--help)
	$(BIN)/python -m bench.hub --generator=$(PEERS_PATH)/chat $(BEFORE:%=--before=%) $(OPTIONS)

$(PEERS)/overload: $(GENERATOR)/go.mod $(wildcard $(GENERATOR)/overload/*.go clients/go/kvraft/*.go clients/go/kvraft/v1/*.go)
	@go -C $(GENERATOR) build -o $(PEERS_PATH)/$(@F) ./overload

.PHONY: bench-overload
bench-overload: install $(PEERS)/overload ## Measure the goodput at 6 times the capacity, and the recovery (needs Go; OPTIONS=--help)
	$(BIN)/python -m bench.overload --generator=$(PEERS_PATH)/overload $(BEFORE:%=--before=%) $(OPTIONS)

BENCHMARKS := $(addprefix bench-,expiry failover history_import limits push restore year)

.PHONY: $(BENCHMARKS)
bench-NAME: ## Run a module of bench/: expiry, failover, history_import, limits, push, restore or year
$(BENCHMARKS): bench-%: install
	$(BIN)/python -m bench.$* $(OPTIONS)

.PHONY: bench-large-state
bench-large-state: install $(PEERS)/chat ## Measure chat, restart and member replacement with a state 10 times the memory limit (needs cgroups; OPTIONS=--help)
	$(BIN)/python -m bench.large_state --generator=$(PEERS_PATH)/chat $(OPTIONS)

USERS ?= 10000 100000

.PHONY: bench-migration
bench-migration: install ## Measure the time and peak heap of a migration from data format 2 (USERS="10000 100000")
	$(BIN)/python -m bench.migration $(USERS:%=--users=%)

.PHONY: check
check: lint types protos-check protos-lint protos-breaking docs-check ## Run all read-only checks

.PHONY: clean
clean: ## Remove .venv, build output and caches; keep data directories
	rm -rf $(VENV) kvraft/_extensions dist .mypy_cache .ruff_cache .pytest_cache .hypothesis
