name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, quick, slow, long, demos]
    # Debian 12 packages PostgreSQL 15, the oldest supported version, and a Chromium that is not a snap.
    container: python:3.14-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: bash .ci/run ${{ matrix.stage }}
