#!/usr/bin/env bash
# Install PostgreSQL 15, the oldest supported version, unless it is present.
set -eu
bin="${POSTGRESQL_15_BIN:-/usr/lib/postgresql/15/bin}"
if [ -x "$bin/initdb" ]; then exit 0; fi

install="apt-get install --yes --no-install-recommends postgresql-15"
if [ "$(id -u)" = 0 ]; then sudo=""; elif sudo -n true 2>/dev/null; then sudo="sudo -n"; else
    echo "The tests need PostgreSQL 15, and installing it requires root. Run: sudo $install" >&2
    echo "Alternatively, set POSTGRESQL_15_BIN to the directory that contains its initdb and postgres." >&2
    exit 1
fi
# The tests create their own clusters, so skip Debian's default one.
$sudo mkdir -p /etc/postgresql-common
[ -e /etc/postgresql-common/createcluster.conf ] || echo "create_main_cluster = false" | $sudo tee /etc/postgresql-common/createcluster.conf >/dev/null
$sudo apt-get update -qq
$sudo env DEBIAN_FRONTEND=noninteractive $install >/dev/null
[ -x "$bin/initdb" ] || { echo "postgresql-15 was installed, but $bin/initdb is missing; set POSTGRESQL_15_BIN" >&2; exit 1; }
