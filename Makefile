# Requires make and Python 3.14 or later. Each target installs what else it needs.
.DEFAULT_GOAL := help
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.PHONY: help demo demo-kafka dashboard sandbox test test-slow test-long test-full lint docs live keycloak fuzz small-world faults drill soak mutants bench lock clean

BIN := .venv/bin
PRODUCT := $(BIN)/.installed-product
TOOLS := $(BIN)/.installed
PIP_INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile
STATE = .state/$@
RUN = bash scripts/isolate.sh $(STATE) $(BIN)/python
# Files run in the order of their folders, so that a worker builds the fixtures of a folder only once.
# If a worker crashes, the run fails. With a restarted worker, it could wait for ever.
PYTEST := -m pytest --numprocesses 2 --dist loadfile --no-loadscope-reorder --max-worker-restart 0

# Groups of tests, as expressions for pytest -m.
LIVE := (live or live_crash)
NEEDS_PROGRAM := (broker or browser or postgres15 or pgbouncer or promtool or tinyproxy or nginx)
PYTHON_ONLY := (not $(LIVE) and not $(NEEDS_PROGRAM))
# tests/support/stages.py marks a test slow by its fixtures.
QUICK := ($(PYTHON_ONLY) and (main_scenario or not slow))
NAMES_A_PATH = $(findstring tests,$(PYTEST_ARGS))$(findstring benchmarks,$(PYTEST_ARGS))

help: ## list the targets
	@sed -nE 's/^([a-z-]+):.*## (.*)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 20

$(PRODUCT): requirements.lock pyproject.toml
	@bash scripts/create_venv.sh .venv
	$(PIP_INSTALL) --require-hashes --requirement requirements.lock
	$(PIP_INSTALL) --no-deps --no-build-isolation --editable .
	@touch $@

$(TOOLS): requirements-dev.lock $(PRODUCT)
	$(PIP_INSTALL) --require-hashes --requirement requirements-dev.lock
	@touch $@

demo: $(PRODUCT) ## add a switch, approve the delete of another, and audit the day
	@$(RUN) -m examples.demo --state $(STATE)

demo-kafka: $(PRODUCT) ## commit through Kafka, and kill a worker during a run (needs Java and Maven)
	@rm -rf $(STATE)
	@bash scripts/require.sh java
	@$(RUN) -m examples.demo.kafka --state $(STATE)

dashboard: PORT = 8400
dashboard: $(PRODUCT) ## decide on a delete, a conflict and a manual edit in the browser (PORT=8400)
	@$(RUN) -m examples.demo.dashboard --state $(STATE) --port $(PORT)

sandbox: PORT = 8000
sandbox: SCHEMA = examples/data/schema-api.json
sandbox: EXTENSION = $(if $(filter examples/data/schema-api.json,$(SCHEMA)),--extension examples/spreadsheets/cable-labels.yml)
sandbox: $(PRODUCT) ## serve an in-memory Infrahub (PORT=8000 SCHEMA=FILE)
	@$(BIN)/python -m scripts.servers.sandbox --schema $(SCHEMA) $(EXTENSION) --port $(PORT)

test: $(TOOLS) ## run the quick tests and main scenarios, or all in a folder or file (PYTEST_ARGS="tests/consumers/writer -x")
	@rm -rf $(STATE)
	@$(RUN) $(PYTEST) -m "$(if $(NAMES_A_PATH),$(PYTHON_ONLY),$(QUICK))" $(PYTEST_ARGS)

test-slow: SELECTED = not ($(QUICK) or $(LIVE) or long or weekly)
test-slow: ## run the Kafka, browser, PostgreSQL 15, promtool, proxy and slow tests, except the long ones (WORKERS=N)
test-long: SELECTED = long and not $(LIVE)
test-long: ## run the long tests, which take several seconds each (WORKERS=N)
test-slow test-long: WORKERS = $$($(BIN)/python -m scripts.count_workers)
test-slow test-long: $(TOOLS)
	@rm -rf $(STATE)
	@bash scripts/require.sh postgresql-15 pgbouncer kafka chromium promtool tinyproxy nginx compose
	@$(RUN) $(PYTEST) --numprocesses $(WORKERS) -m "$(SELECTED)" $(PYTEST_ARGS)

test-full: $(TOOLS) ## run the quick, slow, long and weekly tests, and measure coverage
	@rm -rf $(STATE)
	@bash scripts/require.sh postgresql-15 pgbouncer kafka chromium promtool tinyproxy nginx compose
	@$(BIN)/coverage erase
	@$(RUN) -m coverage run $(PYTEST) -m "not $(LIVE)"
	@$(BIN)/coverage combine --quiet
	@$(BIN)/coverage report

lint: $(TOOLS) ## run ruff, mypy --strict and import-linter
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports

docs: $(TOOLS) ## regenerate the reference pages, and build the site in .state/site
	@$(RUN) -m scripts.docs
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict
	@echo "The search needs a server: $(BIN)/python -m http.server --bind 127.0.0.1 --directory .state/site"

live: $(TOOLS) ## run the tests on a real Infrahub, which is installed and started for them
	@bash scripts/live.sh test $(PYTEST_ARGS)

keycloak: $(TOOLS) ## sign in to the dashboard in Chromium, through a real Keycloak
	@bash scripts/require.sh chromium keycloak
	@KEYCLOAK_HOME=.venv/keycloak $(BIN)/python -m pytest tests/interfaces/web/test_sign_in.py -m browser \
		--basetemp .venv/keycloak/test -o tmp_path_retention_policy=all
	@echo "The screenshots are in .venv/keycloak/test."

fuzz: N = 150
fuzz: SEED = 1
fuzz: $(TOOLS) ## check N short random histories against the sources' rows (N=150 SEED=1), or repeat STEPS="..."
	@$(RUN) -m tests.simulations.fuzz.campaign --count $(N) --seed $(SEED) --steps "$(STEPS)"

small-world: FURTHER = 0
small-world: RULES = recommended
small-world: PART = 1/1
small-world: MINUTES = inf
small-world: $(TOOLS) ## check every short history of three switches (FURTHER=0 RULES=recommended PART=1/1 MINUTES=inf), or repeat STEPS="..."
	@$(RUN) -m tests.simulations.fuzz.small_world.search --further $(FURTHER) --rules $(RULES) --part $(PART) --minutes $(MINUTES) --steps "$(STEPS)"

faults: N = 100
faults: SEED = 1
faults: $(TOOLS) ## kill writers and the database in N episodes (N=100 SEED=1)
	@$(RUN) -m tests.simulations.faults.campaign --count $(N) --seed $(SEED)

drill: $(TOOLS) ## kill a broker, a worker, an API process and the primary database under load
	@bash scripts/require.sh postgresql-15 kafka
	@$(RUN) -m tests.simulations.faults.drill

soak: MINUTES = 10
soak: SEED = 1
soak: $(TOOLS) ## run scheduled syncs under edits and kills, and then idle (MINUTES=10 SEED=1)
	@$(RUN) -m tests.simulations.faults.soak --minutes $(MINUTES) --seed $(SEED)

mutants: $(TOOLS) ## disable each critical line, and check that a test fails
	@bash scripts/require.sh kafka
	@$(RUN) -m scripts.mutants

bench: $(TOOLS) ## time every feature at two sizes (BENCH_ARGS="--only GROUP")
	@$(RUN) -m benchmarks.features --state $(STATE) $(BENCH_ARGS)

LOCK := uv pip compile --quiet --universal --no-emit-index-url --no-header --generate-hashes
lock: PINNED = $$(cat .python-version)
lock: ## update the lock files (needs uv); they leave out the extra ctl, which would hold rich back
	$(LOCK) --python-version $(PINNED) pyproject.toml --extra notifications --extra otlp --group build --group sandbox --group dev --output-file requirements-dev.lock
	cp requirements-dev.lock requirements.lock # uv keeps the versions that it finds, so both files agree.
	$(LOCK) --python-version $(PINNED) pyproject.toml --extra notifications --group build --group sandbox --output-file requirements.lock
	$(LOCK) --python-version 3.12 benchmarks/live/requirements.in --output-file benchmarks/live/requirements.txt # infrahub-sync needs an older Python.

clean: ## remove the virtual environment, state and caches
	rm -rf .venv .state .coverage .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
