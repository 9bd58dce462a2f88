#!/usr/bin/env bash
# The live tests run a real Infrahub: Java 17 or later and Maven for its database, Python 3.12 or 3.13 for the server.
set -eu
here="$(dirname "$0")"
bash "$here/require_kafka.sh" # Installs Java and Maven.
python="${1:-python3}"
cd "$here/.."
if "$python" -m scripts.servers.infrahub.installation 2>/dev/null; then exit 0; fi

# Debian 13 and Ubuntu 24.04 package a suitable Python. Elsewhere, try uv.
if [ "$(id -u)" = 0 ]; then sudo=""; elif sudo -n true 2>/dev/null; then sudo="sudo -n"; else sudo="none"; fi
if [ "$sudo" != none ]; then
    $sudo apt-get update -qq
    package=$(apt-cache search --names-only '^python3\.1[23]-venv$' | sed -n '1s/ .*//p')
    if [ -n "$package" ]; then
        $sudo env DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "$package" >/dev/null
    fi
fi
if ! "$python" -m scripts.servers.infrahub.installation 2>/dev/null && command -v uv >/dev/null; then
    uv python install 3.12 || true # The check below reports a failure.
fi
"$python" -m scripts.servers.infrahub.installation
