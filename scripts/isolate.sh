#!/usr/bin/env bash
# Run a command without the user's settings and proxies, and with its files in a folder: isolate.sh FOLDER COMMAND...
set -eu
mkdir -p "$1"
state=$(cd "$1" && pwd)
shift

for name in $(compgen -e); do
    case $name in
    APPLY_LEDGER_TEST_*) ;;
    APPLY_LEDGER_* | INFRAHUB_* | INFRAHUBCTL_* | NETBOX_* | NAUTOBOT_* | OTEL_* | *_proxy | *_PROXY) unset "$name" ;;
    esac
done
unset PYTHONDONTWRITEBYTECODE # Otherwise every command compiles its imports again.
export XDG_CONFIG_HOME=$state/config XDG_DATA_HOME=$state/data XDG_STATE_HOME=$state/state XDG_CACHE_HOME=$state/cache
exec "$@"
