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
  quick:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13"]
    container: python:${{ matrix.python }}-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - name: Run the quick tests with a random hash seed
        run: |
          export PYTHONHASHSEED=$RANDOM
          echo "To repeat this run, set PYTHONHASHSEED=$PYTHONHASHSEED."
          make test

  parallel-plans:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Run the quick tests with the query plans of a large ledger
        run: PARALLEL_PLANS=yes make test

  newest-versions:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - name: Run the quick tests with the dependencies that `pip install .` takes today
        run: |
          make .venv/bin/.installed
          .venv/bin/python -m pip install --upgrade --upgrade-strategy eager --no-build-isolation --editable .
          make test

  coverage:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: make test-full

  mutants:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: make mutants

  months:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Simulate ten new months with each delivery
        run: |
          today=$(date +%y%m%d)
          export MONTH_SEEDS=${today}0-${today}9
          make test PYTEST_ARGS="tests/month/test_month.py -m slow --dist load"

  benchmarks-and-examples:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: make test PYTEST_ARGS="-m weekly"

  live:
    runs-on: ubuntu-latest
    container: python:3.12-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      - run: make live
