#!/usr/bin/env bash
# Install the system Chromium for the browser tests, unless it is present.
set -eu
if command -v chromium >/dev/null; then exit 0; fi

install="apt-get install --yes --no-install-recommends chromium fonts-dejavu-core"
if [ "$(id -u)" = 0 ]; then sudo=""; elif sudo -n true 2>/dev/null; then sudo="sudo -n"; else
    echo "The browser tests need Chromium, and installing it requires root. Run: sudo $install" >&2
    exit 1
fi
$sudo apt-get update -qq
$sudo env DEBIAN_FRONTEND=noninteractive $install >/dev/null
command -v chromium >/dev/null || { echo "chromium was not found after installation; put it first in PATH" >&2; exit 1; }
