# The checks that take too long for every change, or that try something new each time.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash # In a container, the default is sh.

jobs:
  python-versions:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    container: python:${{ matrix.python }}-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - name: Run the tests with a random hash seed
        run: |
          export PYTHONHASHSEED=$RANDOM
          echo "To repeat this run, set PYTHONHASHSEED=$PYTHONHASHSEED."
          make test test-slow test-long

  parallel-plans:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - name: Run the tests of the database with the query plans of a large ledger
        run: PARALLEL_PLANS=yes make test PYTEST_ARGS="tests/ledger/store tests/ledger/sql tests/ledger/projections tests/ledger/audit tests/consumers/writer tests/consumers/service"

  newest-versions:
    runs-on: ubuntu-latest
    container: python:latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - name: Install the newest PostgreSQL, and the newest release of the oldest one that we support
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -qq
          apt-get install -qq postgresql-common docker-cli docker-compose
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          apt-get install -qq postgresql postgresql-15
          newest=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort --version-sort | tail -n 1)
          echo "APPLY_LEDGER_TEST_NEWEST_POSTGRES=$newest" >> "$GITHUB_ENV"
      - name: Install the dependencies that `pip install .` takes today
        run: |
          make .venv/bin/.installed
          .venv/bin/python -m pip install --upgrade --upgrade-strategy eager --no-build-isolation --editable '.[notifications,otlp]'
      - run: make test-full

  install:
    runs-on: ubuntu-latest
    container: python:latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - run: pip install uv
      - name: Follow the README
        run: |
          make demo
          uv tool install '.[ctl]' --with-executables-from infrahub-sdk
          ~/.local/bin/apply-ledger --version
          ~/.local/bin/infrahubctl schema load --help

  compose:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - name: Follow the header of docker-compose.yml
        run: |
          sed -n '/^# First,/,/^#$/s/^#   //p' docker-compose.yml | sh -e
          # The services must start while Infrahub is unreachable.
          printf '%s\n' INFRAHUB_ADDRESS=https://infrahub.invalid INFRAHUB_API_TOKEN=unused-token >> .env
          docker compose up --detach --build --wait
      - name: Start again from another shell, and use the ledger
        run: |
          docker compose down
          docker compose up --detach --wait --scale worker=2
          curl --fail "http://$(docker compose port --index 2 worker 9400)/metrics"
          docker compose run --rm -T migrate token create ada --role approver > /dev/null
          token=$(docker compose run --rm -T worker token create bob --role reader --output json | jq -r .token)
          curl --fail-with-body --header "Authorization: Bearer $token" http://127.0.0.1:8400/api/v1/runs
      - if: failure()
        run: docker compose logs

  coverage:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v7
      - run: make test-full

  mutants:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - run: make mutants

  fuzz:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - name: Check a thousand new histories
        run: make fuzz N=1000 SEED="$(date +%y%m%d)00"

  months:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - name: Simulate ten new months with each delivery
        run: |
          today=$(date +%y%m%d)
          export MONTH_SEEDS=${today}0-${today}9
          make test PYTEST_ARGS="tests/simulations/month/test_month.py -m slow --dist load"

  forgeries:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - name: Commit the edited plans of a thousand new seeds
        run: |
          today=$(date +%y%m%d)
          export FORGERY_SEEDS=${today}000-${today}999
          make test PYTEST_ARGS="tests/simulations/forgeries --dist load"

  benchmarks-and-examples:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 210
    steps:
      - uses: actions/checkout@v7
      - run: make test PYTEST_ARGS="-m weekly"

  live:
    runs-on: ubuntu-latest
    container: python:3.14-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - run: pip install uv # It fetches the older Python that Infrahub's server needs.
      - run: make live

  live-newest:
    runs-on: ubuntu-latest
    container: python:latest
    timeout-minutes: 150
    env:
      APPLY_LEDGER_TEST_INFRAHUB_VENV: /tmp/infrahub
    steps:
      - uses: actions/checkout@v7
      - run: pip install uv
      - name: Install the newest releases of Infrahub and of its SDK
        run: |
          uv venv --python 3.13 "$APPLY_LEDGER_TEST_INFRAHUB_VENV"
          uv pip install --python "$APPLY_LEDGER_TEST_INFRAHUB_VENV" infrahub-server
          make .venv/bin/.installed
          .venv/bin/python -m pip install --upgrade infrahub-sdk
      - run: make live
