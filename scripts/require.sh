#!/usr/bin/env bash
# Install the system packages that some tests need, unless they are present.
# Usage: require.sh [postgresql-15] [pgbouncer] [java] [kafka] [chromium] [promtool] [tinyproxy] [nginx] [compose]
#                   [infrahub] [keycloak]
set -eu
cd "$(dirname "$0")/.."

# Run a line of shell as root, or print it for the user to paste. It must have no single quotes.
run_as_root() {
    local line=$1
    if [ "$(id -u)" = 0 ]; then
        sh -c "$line"
    elif sudo -n true 2>/dev/null; then
        sudo -n sh -c "$line"
    else
        echo "This step needs root. Run this line, and then try again:" >&2
        echo "sudo sh -c '$line'" >&2
        exit 1
    fi
}

check_apt() {
    if ! command -v apt-get >/dev/null; then
        echo "This system has no apt-get. Install its equivalents of these Debian packages, and try again: $*" >&2
        exit 1
    fi
}

install() {
    check_apt "$@"
    run_as_root "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends $*" >/dev/null
}

# Download the first of the packages that exists: download FOLDER PACKAGE...
download() {
    local folder=$1 package
    for package in "${@:2}"; do
        if (cd "$folder" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$package"); then
            return
        fi
    done
    return 1
}

# Put one program into .venv/bin, because installing its package would start a service: unpack PROGRAM PACKAGE...
unpack() {
    local program=$1 folder
    shift
    check_apt "$@"
    folder=$(mktemp -d)
    if ! download "$folder" "$@" 2>/dev/null; then
        run_as_root "apt-get update -qq"
        download "$folder" "$@"
    fi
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

# Maven fetches the jars of the servers that run on Java.
require_java() {
    local java_version
    java_version=$(java -version 2>&1 | sed -nE 's/.* version "([0-9]+).*/\1/p')
    if [ "${java_version:-0}" -ge 17 ]; then
        command -v mvn >/dev/null || install maven
    elif apt-cache show openjdk-17-jre-headless 2>/dev/null | grep -q .; then
        install openjdk-17-jre-headless maven
    else
        install default-jre-headless maven # Debian 13 has only later versions.
    fi
}

# The tests of Kafka also follow the documented way to commit by hand, which needs these three programs.
require_kafka() {
    require_java
    hash kcat jq uuidgen 2>/dev/null || install kcat jq uuid-runtime
}

# Like Kafka, it needs Java and comes from Maven.
require_keycloak() {
    [ ! -x .venv/keycloak/bin/kc.sh ] || return 0
    require_java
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
    unpack /usr/bin/promtool promtool prometheus # Debian 13 has a package of its own.
}

require_nginx() {
    if command -v nginx >/dev/null || [ -x .venv/bin/nginx ]; then
        return
    fi
    unpack /usr/sbin/nginx nginx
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
    require_java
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
