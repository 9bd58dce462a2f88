#!/usr/bin/env bash
# Work with a real Infrahub. Unless APPLY_LEDGER_TEST_INFRAHUB_ADDRESS names one, it is installed and started here.
#
#   live.sh test [PYTEST ARGUMENTS]    run the live tests, as `make live` does
#   live.sh complete [ARGUMENTS]       run the scenario that needs a complete server, with background tasks and Git
#   live.sh sources [ARGUMENTS]        sync a real NetBox and Nautobot
#   live.sh bench [ARGUMENTS]          compare with infrahub-sync
#   live.sh latency [ARGUMENTS]        time an edit from NetBox to Infrahub, side by side with another version
#   live.sh delete-requests --data F   time the request for a delete, from a real NetBox into the sandbox
#   live.sh start | stop               keep the local server running between commands
set -eu
cd "$(dirname "$0")/.."
home=.state/infrahub
python=.venv/bin/python
client=${APPLY_LEDGER_TEST_CLIENT_VENV:-.venv}/bin/python # It runs the tests, with the SDK that it has.
isolated=(bash scripts/isolate.sh .state/live)
server=("${isolated[@]}" "$python" -m scripts.servers.infrahub)
schema=(--schema examples/data/schema.yml)
variant=()
external=${APPLY_LEDGER_TEST_INFRAHUB_ADDRESS:-}

install_server() {
    bash scripts/require.sh infrahub
    "$python" -m scripts.servers.infrahub install "$home" "${variant[@]}" # Not isolated, because it needs the user's proxies.
}

with_server() {
    if [ -n "$external" ]; then
        "${isolated[@]}" "$@"
    else
        install_server
        "${server[@]}" run "$home" "${variant[@]}" "${schema[@]}" --limit 1200 -- "$@"
    fi
}

install_source() {
    SOURCE_PYTHON=$("$python" -m scripts.servers.infrahub.installation) bash scripts/servers/source.sh install "$1" .state/sources
}

# Each program of a comparison has an environment of its own, with only its own dependencies.
# Usage: create_environment FOLDER LOCK_FILE PYTHON
create_environment() {
    [ -d "$1" ] && return
    "$3" -m venv "$1"
    # The lock file lists every dependency. Without --no-deps, an older pip can take a pinned package for an unpinned one.
    "$1/bin/python" -m pip install --quiet --no-deps --require-hashes --requirement "$2"
}

# infrahub-sync does not support our Python, so it gets that of Infrahub's server.
install_infrahub_sync() {
    local interpreter
    [ -n "$external" ] || bash scripts/require.sh infrahub
    interpreter=$("$python" -m scripts.servers.infrahub.installation)
    create_environment .state/infrahub-sync benchmarks/live/requirements.txt "$interpreter"
}

action=${1:-}
shift || true
case $action in
test)
    arguments=(-m live)
    if [ -n "$external" ] && [ -z "${APPLY_LEDGER_TEST_INFRAHUB_MAIN:-}" ]; then
        echo "tests/real_servers/contract writes to the default branch, and is left out. APPLY_LEDGER_TEST_INFRAHUB_MAIN=yes runs it."
        arguments+=(--ignore tests/real_servers/contract)
    fi
    install_infrahub_sync
    with_server "$client" -m pytest "${arguments[@]}" "$@"
    ;;
complete)
    bash scripts/require.sh postgresql-15
    variant=(--complete)
    schema=() # The scenario loads its own.
    with_server "$client" -m pytest -m live tests/real_servers/live/complete/scenario.py "$@"
    ;;
sources)
    install_source netbox
    install_source nautobot
    schema=() # The example schema conflicts with the schema library.
    [ -n "$external" ] || "${server[@]}" stop "$home"
    with_server "$client" -m tests.real_servers.live.sources --home .state/sources "$@"
    ;;
bench)
    install_infrahub_sync
    rm -rf .state/apply-ledger # It may have an older Python, or older libraries.
    create_environment .state/apply-ledger requirements.lock "$python"
    .state/apply-ledger/bin/python -m pip install --quiet --no-deps --no-build-isolation --editable .
    install_source netbox
    with_server "$python" -m benchmarks.live "$@"
    ;;
latency)
    install_source netbox
    schema=() # The benchmark loads the schema library.
    with_server "$python" -m benchmarks.live.latency "$@"
    ;;
delete-requests)
    install_source netbox
    "${isolated[@]}" "$python" -m benchmarks.live.delete_requests "$@"
    ;;
start)
    install_server
    "${server[@]}" start "$home" "${schema[@]}" --limit 1200
    ;;
stop)
    "${server[@]}" stop "$home"
    ;;
*)
    sed -n '2,10s/^# \?//p' "$0" >&2
    exit 64
    ;;
esac
