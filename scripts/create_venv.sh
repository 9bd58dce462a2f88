#!/usr/bin/env bash
# Create a virtual environment in the folder $1, with $PYTHON or else the most suitable Python on PATH.
set -eu
venv=$1

# The minor version of Python 3 that we require. It is also the newest that every package in the lock files declares.
IFS=. read -r _ PINNED <.python-version

# Print the minor version of a Python, or 0 if it is missing or cannot create an environment.
read_version() {
    "$1" -c 'import sys, venv, ensurepip; print(sys.version_info.minor)' 2>/dev/null || echo 0
}

# Print the first candidate that has the pinned version, or else the first newer one.
choose_python() {
    local candidate version newer=
    for candidate in "$@"; do
        version=$(read_version "$candidate")
        if [ "$version" -gt "$PINNED" ]; then
            newer=${newer:-$candidate}
        elif [ "$version" -eq "$PINNED" ]; then
            echo "$candidate"
            return
        fi
    done
    echo "$newer"
}

create_environment() {
    local python
    python=$(choose_python "$@")
    if [ -z "$python" ]; then
        echo "No Python 3.$PINNED or later with venv was found${PYTHON:+ at $PYTHON}." >&2
        echo "Install one, for example with: uv python install 3.$PINNED" >&2
        echo "To name another one, run: make demo PYTHON=/path/to/python3" >&2
        exit 1
    fi
    rm -rf "$venv"
    "$python" -m venv "$venv"
}

# An environment that works keeps its Python unless that is too old, because its packages were built for that version.
if ! "$venv/bin/python" -c 'import pip' 2>/dev/null || [ "$(read_version "$venv/bin/python")" -lt "$PINNED" ]; then
    if [ -n "${PYTHON:-}" ]; then
        create_environment "$PYTHON"
    else
        create_environment python3 python3.{30..14} python
    fi
fi

version=$(read_version "$venv/bin/python")
if [ "$version" -gt "$PINNED" ]; then
    echo "Some dependencies do not declare Python 3.$version yet. Installing them anyway." >&2
    printf '[install]\nignore-requires-python = true\n' >"$venv/pip.conf" # pip still checks the hashes.
fi
