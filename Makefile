# Requires make and Python 3.11 to 3.13.
#   make demo    plan, approve and audit real inventories
#   make test    run the fast tests
.DEFAULT_GOAL := help
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c

VENV := .venv
BIN := $(VENV)/bin
# Isolate commands from the user's settings, proxies and XDG directories.
CLEAN = env -u PYTHONDONTWRITEBYTECODE $$(env | grep -v '^APPLY_LEDGER_TEST_' | sed -nE 's/^((INFRAHUB|INFRAHUBCTL|APPLY_LEDGER|NETBOX|NAUTOBOT)_[A-Za-z0-9_]*|[A-Za-z]*_proxy|[A-Z]*_PROXY)=.*/-u \1/p') \
	XDG_CONFIG_HOME="$(CURDIR)/$(STATE)/config" XDG_DATA_HOME="$(CURDIR)/$(STATE)/data" \
	XDG_STATE_HOME="$(CURDIR)/$(STATE)/state" XDG_CACHE_HOME="$(CURDIR)/$(STATE)/cache"
STATE = .state/$@

.PHONY: help demo dashboard docs demo-kafka test test-heavy test-full live live-crash live-sources live-start live-stop lint generate fuzz mutants bench bench-live faults soak soak-schedules tamper screenshots release-check lock clean

help: ## list the targets
	@sed -nE 's/^([a-z-]+):.*## (.*)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 24

$(BIN)/.installed: requirements.lock pyproject.toml
	@python=$$(for name in $${PYTHON:-} python3 python3.13 python3.12 python3.11; do \
	    "$$name" -c 'import sys, venv, ensurepip; sys.exit(not (3, 11) <= sys.version_info < (3, 14))' 2>/dev/null && echo "$$name" && break; done); \
	if [ -z "$$python" ]; then \
	    echo "No Python 3.11 to 3.13 with venv was found. On Debian: apt-get install python3 python3-venv; or name one: make PYTHON=/path/to/python3.12" >&2; exit 1; fi; \
	"$$python" -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes --requirement requirements.lock
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --no-build-isolation --editable .
	@touch $@

demo: $(BIN)/.installed ## plan, approve and audit two real inventories (a minute or two)
	@$(CLEAN) $(BIN)/python -m examples.demo --state $(STATE)

PORT = 8400
dashboard: $(BIN)/.installed ## serve the demo's ledger (PORT=8400)
	@$(CLEAN) $(BIN)/python -m examples.demo.dashboard --state .state/demo --port $(PORT)

docs: $(BIN)/.installed ## build the documentation site in .state/site
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

demo-kafka: $(BIN)/.installed ## commit through Kafka and kill one of two workers (about two minutes)
	@rm -rf $(STATE) && mkdir -p $(STATE)
	@bash scripts/require_kafka.sh
	@$(CLEAN) $(BIN)/python -m examples.demo.kafka --state $(STATE)

TEST_JOBS = 2
PYTEST = $(CLEAN) $(BIN)/python -m pytest -n $(TEST_JOBS) --dist loadfile --no-loadscope-reorder
OFFLINE := not live and not live_crash
HEAVY := slow or broker or browser or postgres15

test: $(BIN)/.installed ## run the fast tests; needs only Python (PYTEST_ARGS="tests/unit -x")
	@rm -rf $(STATE) && mkdir -p $(STATE)
	@$(PYTEST) -m "$(OFFLINE) and not ($(HEAVY))" $(PYTEST_ARGS)

test-heavy: $(BIN)/.installed ## run the Kafka, browser, PostgreSQL 15 and slow tests
	@rm -rf $(STATE) && mkdir -p $(STATE)
	@bash scripts/require_postgresql_15.sh
	@bash scripts/require_kafka.sh
	@bash scripts/require_chromium.sh
	@$(PYTEST) -m "$(OFFLINE) and ($(HEAVY))" $(PYTEST_ARGS)

test-full: lint test test-heavy ## run the linters and every test that needs no real Infrahub

# Live tests use APPLY_LEDGER_TEST_INFRAHUB_ADDRESS if it is set, and otherwise a local server.
LIVE_HOME := .state/infrahub
LIVE_SERVER = $(CLEAN) $(BIN)/python -m scripts.servers.infrahub
LIVE_LIMIT = 360
LIVE_PATHS = tests/e2e/live benchmarks/live tests/contract
# Installation keeps the user's proxies and caches.
LIVE_INSTALL = $(BIN)/python -m scripts.servers.infrahub install $(LIVE_HOME)
LIVE_START = $(LIVE_HOME) --schema examples/data/schema.yml --limit $(LIVE_LIMIT)
LIVE_PYTEST = $(if $(LIVE_ROWS),env APPLY_LEDGER_TEST_LIVE_ROWS=$(LIVE_ROWS)) $(BIN)/python -m pytest
LIVE_TESTS = $(LIVE_PYTEST) $(LIVE_PATHS)
# Contract tests write to the default branch, so they are opt-in on an external server.
NAMED_PATHS = $(if $(APPLY_LEDGER_TEST_INFRAHUB_MAIN),$(LIVE_PATHS),$(filter-out tests/contract,$(LIVE_PATHS)))

# infrahub-sync needs a separate environment, because its dependencies conflict with ours.
SYNC := .state/infrahub-sync
$(SYNC)/.installed: benchmarks/live/requirements.txt | $(BIN)/.installed
	@rm -rf $(SYNC)
	@$(BIN)/python -m venv $(SYNC)
	@$(SYNC)/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes --requirement $<
	@touch $@

# Benchmarks run apply-ledger without the development dependencies, which slow down its start.
OURS := .state/apply-ledger
$(OURS)/.installed: requirements.lock pyproject.toml | $(BIN)/.installed
	@rm -rf $(OURS)
	@$(BIN)/python -m venv $(OURS)
	@sed -E 's/ *--hash=[^ ]+//; s/ *\\$$//' requirements.lock >$(OURS)/constraints.txt
	@$(OURS)/bin/python -m pip install --quiet --disable-pip-version-check --constraint $(OURS)/constraints.txt --editable .
	@touch $@

live: $(BIN)/.installed $(SYNC)/.installed ## run the tests on a real Infrahub, which is installed and started for them
	@rm -rf $(STATE) && mkdir -p $(STATE)
ifeq ($(APPLY_LEDGER_TEST_INFRAHUB_ADDRESS),)
	@bash scripts/require_infrahub.sh $(BIN)/python
	@$(LIVE_INSTALL)
	@$(LIVE_SERVER) run $(LIVE_START) -- $(LIVE_TESTS) -m live $(PYTEST_ARGS)
else
	@$(if $(APPLY_LEDGER_TEST_INFRAHUB_MAIN),,echo "tests/contract writes to the default branch and is left out; APPLY_LEDGER_TEST_INFRAHUB_MAIN=yes runs it")
	@$(CLEAN) $(LIVE_PYTEST) $(NAMED_PATHS) -m live $(PYTEST_ARGS)
endif

live-crash: $(BIN)/.installed ## kill a real Infrahub's API and database during an apply
	@rm -rf $(STATE) && mkdir -p $(STATE)
	@bash scripts/require_infrahub.sh $(BIN)/python
	@$(LIVE_INSTALL)
	@$(LIVE_SERVER) run $(LIVE_START) -- $(LIVE_TESTS) -m live_crash $(PYTEST_ARGS)

SOURCES = netbox nautobot
SOURCES_HOME = .state/sources
SITES = 3
SOURCE_INSTALL = SOURCE_PYTHON="$$($(BIN)/python -m scripts.servers.infrahub.installation)" bash scripts/servers/source.sh install
SOURCE_CHECKS = $(BIN)/python -m tests.e2e.sources $(SOURCES) --schema-library "$(SCHEMA_LIBRARY)" --home $(SOURCES_HOME) --sites $(SITES) $(if $(KEEP),--keep)
live-sources: $(BIN)/.installed ## sync a real NetBox and Nautobot to a real Infrahub (SCHEMA_LIBRARY=path SITES=3)
	@test -f "$(SCHEMA_LIBRARY)/base/dcim.yml" || { echo "Set SCHEMA_LIBRARY to a checkout of https://github.com/opsmill/schema-library." >&2; exit 1; }
	@$(if $(APPLY_LEDGER_TEST_INFRAHUB_ADDRESS),,bash scripts/require_infrahub.sh $(BIN)/python)
	@for name in $(SOURCES); do $(SOURCE_INSTALL) $$name $(SOURCES_HOME); done
ifeq ($(APPLY_LEDGER_TEST_INFRAHUB_ADDRESS),)
	@$(LIVE_INSTALL)
	@$(LIVE_SERVER) stop $(LIVE_HOME) # The schema of make live-start conflicts with the library.
	@$(LIVE_SERVER) run $(LIVE_HOME) --limit $(LIVE_LIMIT) -- $(SOURCE_CHECKS)
else
	@$(CLEAN) $(SOURCE_CHECKS)
endif

live-start: $(BIN)/.installed $(SYNC)/.installed ## start the Infrahub of make live and leave it running
	@bash scripts/require_infrahub.sh $(BIN)/python
	@$(LIVE_INSTALL)
	@$(LIVE_SERVER) start $(LIVE_START)

live-stop: $(BIN)/.installed ## stop the server that make live-start started
	@$(LIVE_SERVER) stop $(LIVE_HOME)

lint: $(BIN)/.installed ## run ruff, mypy --strict and import-linter
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

generate: $(BIN)/.installed ## regenerate the reference pages and sql/schema.sql
	@$(CLEAN) $(BIN)/python -m scripts.docs

fuzz: N = 10000
fuzz: SEED = 1
fuzz: JOBS = 1
fuzz: $(BIN)/.installed ## fuzz plan artifacts and server responses (N=10000 SEED=1)
	@$(CLEAN) $(BIN)/python -m tests.security.fuzz.artifacts --count $(N) --seed $(SEED) --jobs $(JOBS)
	@$(CLEAN) $(BIN)/python -m tests.security.fuzz.responses --count $(N) --seed $(SEED)

mutants: $(BIN)/.installed ## remove each critical line and name the test that fails
	@bash scripts/require_kafka.sh
	@$(CLEAN) $(BIN)/python -m scripts.mutants

bench: $(BIN)/.installed ## run the benchmarks (BENCH_ARGS="--only NAME")
	@mkdir -p $(STATE)
	@$(CLEAN) $(BIN)/python -m benchmarks --state $(STATE) $(BENCH_ARGS)

BENCH_LIVE = $(BIN)/python -m benchmarks.live --state $(STATE) --ours $(OURS)/bin/apply-ledger --sync $(SYNC)/bin/infrahub-sync --sources-home $(SOURCES_HOME) $(BENCH_ARGS)
bench-live: $(BIN)/.installed $(SYNC)/.installed $(OURS)/.installed ## compare with infrahub-sync on a real Infrahub (BENCH_ARGS="--sizes small")
	@mkdir -p $(STATE)
ifeq ($(APPLY_LEDGER_TEST_INFRAHUB_ADDRESS),)
	@bash scripts/require_infrahub.sh $(BIN)/python
	@$(LIVE_INSTALL)
	@$(SOURCE_INSTALL) netbox $(SOURCES_HOME)
	@$(LIVE_SERVER) run $(LIVE_START) -- $(BENCH_LIVE)
else
	@$(SOURCE_INSTALL) netbox $(SOURCES_HOME)
	@$(CLEAN) $(BENCH_LIVE)
endif

N ?= 100
SEED ?= 1
faults: $(BIN)/.installed ## kill writers and the database in N episodes (N=100 SEED=1)
	@bash scripts/require_postgresql_15.sh
	@mkdir -p $(STATE)
	@$(CLEAN) $(BIN)/python -m tests.resilience.faults.campaign --count $(N) --seed $(SEED) $(FAULTS_ARGS)

SECONDS ?= 600
soak: $(BIN)/.installed ## kill workers, broker and database at random (SECONDS=600 SEED=1)
	@bash scripts/require_kafka.sh
	@$(CLEAN) $(BIN)/python -m tests.resilience.faults.soak --seconds $(SECONDS) --seed $(SEED) $(SOAK_ARGS)

soak-schedules: $(BIN)/.installed ## kill workers during scheduled syncs, then run 200 idle passes (SEED=1)
	@$(CLEAN) $(BIN)/python -m tests.resilience.schedules.soak --seed $(SEED) $(SOAK_ARGS)

tamper: $(BIN)/.installed ## edit a ledger at random and check that verify finds each edit (N=1000 SEED=1)
	@$(CLEAN) $(BIN)/python -m tests.security.tampering_campaign --count $(if $(filter command,$(origin N)),$(N),1000) --seed $(SEED)

screenshots: $(BIN)/.installed ## save a screenshot of every dashboard page in .state/screenshots
	@bash scripts/require_chromium.sh
	@$(CLEAN) $(BIN)/python -m tests.web.screenshots --to $(STATE)

PYTHONS = 3.11 3.13
release-check: $(BIN)/.installed ## build the wheel and use it in clean environments (needs uv; PYTHONS="3.11 3.13")
	@$(BIN)/python -m scripts.release_check --out $(STATE) $(PYTHONS)

lock: ## update the lock files (needs uv)
	uv pip compile pyproject.toml --group dev --universal --python-version 3.11 --no-emit-index-url --generate-hashes --output-file requirements.lock
	uv pip compile benchmarks/live/requirements.in --universal --python-version 3.11 --no-emit-index-url --generate-hashes --output-file benchmarks/live/requirements.txt

clean: ## remove the virtual environment, state and caches
	rm -rf $(VENV) .state .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
