#!/usr/bin/env bash
# Install the system packages that some tests need, unless they are present.
# Usage: require.sh [postgresql-15] [pgbouncer] [kafka] [chromium] [promtool] [tinyproxy] [nginx] [compose]
#                   [infrahub] [keycloak]
set -eu
cd "$(dirname "$0")/.."

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif sudo -n true 2>/dev/null; then
        sudo -n "$@"
    else
        echo "This step needs root. Run: sudo $*" >&2
        exit 1
    fi
}

install() {
    as_root sh -c "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends $*" >/dev/null
}

# Put one program of a package into .venv/bin. Installing the package would start a service.
unpack() {
    local package=$1 program=$2 folder
    folder=$(mktemp -d)
    (cd "$folder" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$package")
    dpkg-deb --extract "$folder"/*.deb "$folder"
    mv "$folder$program" .venv/bin/
    rm -r "$folder"
}

# The oldest supported version. The other tests use the embedded one.
require_postgresql_15() {
    [ -x /usr/lib/postgresql/15/bin/initdb ] || install postgresql-15
}

require_pgbouncer() {
    command -v pgbouncer >/dev/null || [ -x /usr/sbin/pgbouncer ] || install pgbouncer
}

# Maven fetches the broker's jars. The documented way to commit by hand needs the three programs.
require_kafka() {
    local java_version
    java_version=$(java -version 2>&1 | sed -nE '1s/.*"([0-9]+).*/\1/p')
    if [ "${java_version:-0}" -lt 17 ] || ! command -v mvn >/dev/null; then
        install openjdk-17-jre-headless maven
    fi
    hash kcat jq uuidgen 2>/dev/null || install kcat jq uuid-runtime
}

# Like Kafka, it needs Java and comes from Maven.
require_keycloak() {
    [ ! -x .venv/keycloak/bin/kc.sh ] || return 0
    require_kafka
    mvn --quiet dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:26.7.3:tar.gz -DoutputDirectory=.venv/keycloak
    tar --extract --file .venv/keycloak/*.tar.gz --directory .venv/keycloak --strip-components 1
    rm .venv/keycloak/*.tar.gz
}

require_chromium() {
    command -v chromium >/dev/null || install chromium fonts-dejavu-core
}

require_promtool() {
    if command -v promtool >/dev/null || [ -x .venv/bin/promtool ]; then
        return
    fi
    as_root apt-get update -qq
    local package
    package=$(apt-cache search --names-only '^promtool$' | sed -n '1s/ .*//p') # Debian 13 has a package of its own.
    unpack "${package:-prometheus}" /usr/bin/promtool
}

require_nginx() {
    if command -v nginx >/dev/null || [ -x .venv/bin/nginx ]; then
        return
    fi
    as_root apt-get update -qq
    unpack nginx /usr/sbin/nginx
}

# Unlike the package tinyproxy, this one has only the program, and starts no service.
require_tinyproxy() {
    command -v tinyproxy >/dev/null || install tinyproxy-bin
}

# Compose 2 checks the compose file without a Docker engine. Debian 12 has only version 1.
require_compose() {
    if [ -x .venv/bin/docker-compose ]; then
        return
    elif docker compose version >/dev/null 2>&1; then
        printf '#!/bin/sh\nexec docker compose "$@"\n' >.venv/bin/docker-compose
        chmod +x .venv/bin/docker-compose
    elif command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$PWD/.venv/compose" --channel conda-forge docker-compose >/dev/null
        ln -s ../compose/bin/docker-compose .venv/bin/
    else
        echo "This step needs Docker Compose 2. Install it, or install micromamba, which then fetches it." >&2
        exit 1
    fi
}

# Infrahub needs Python 3.12 or 3.13, and its database needs Java.
require_infrahub() {
    require_kafka
    local find_python=(.venv/bin/python -m scripts.servers.infrahub.installation)
    if "${find_python[@]}" >/dev/null 2>&1; then
        return
    fi
    local package
    package=$(apt-cache search --names-only '^python3\.1[23]-venv$' | sed -n '1s/ .*//p')
    if [ -n "$package" ]; then
        install "$package"
    elif command -v uv >/dev/null; then
        uv python install 3.12
    fi
    "${find_python[@]}" >/dev/null # This explains what is missing.
}

for requirement in "$@"; do
    "require_${requirement//-/_}"
done
