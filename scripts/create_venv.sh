#!/usr/bin/env bash
# Create a virtual environment in the folder $1, with $PYTHON or else the first supported Python on PATH.
set -eu
is_supported='import sys, venv, ensurepip; sys.exit(not (3, 11) <= sys.version_info < (3, 14))'
for python in ${PYTHON:-} python3 python3.13 python3.12 python3.11; do
    if "$python" -c "$is_supported" 2>/dev/null; then
        exec "$python" -m venv "$1"
    fi
done
echo "No Python 3.11 to 3.13 with venv was found. On Debian, run: apt-get install python3 python3-venv" >&2
echo "To name another one, run: make PYTHON=/path/to/python3.12" >&2
exit 1
