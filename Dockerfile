# Runs apply-ledger as an unprivileged user. See docker-compose.yml and docs/how-to/deployment.md.
FROM python:3.13-slim AS packages
COPY requirements.lock /
# Packages are checked against the lock file's hashes. The next stage installs only these.
RUN pip download --quiet --require-hashes --requirement /requirements.lock --dest /packages

FROM python:3.13-slim
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY ledger ledger
COPY producers producers
COPY consumers consumers
COPY sql sql
RUN --mount=type=bind,from=packages,source=/packages,target=/packages \
    pip install --quiet --no-cache-dir --no-index --find-links /packages ".[notifications]" && rm -rf /src
# A new volume takes the owner and mode of the folder on which it is mounted.
RUN useradd --system --create-home --home-dir /home/apply-ledger apply-ledger \
    && install --directory --owner apply-ledger /runs /checkpoints \
    && install --directory --owner apply-ledger --mode 700 /keys
USER apply-ledger
WORKDIR /home/apply-ledger
ENV PYTHONUNBUFFERED=1
ENTRYPOINT ["apply-ledger"]
CMD ["--help"]
