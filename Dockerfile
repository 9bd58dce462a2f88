# Runs apply-ledger as an unprivileged user. See docker-compose.yml and docs/how-to/deployment.md.
FROM python:3.14-slim AS packages
COPY requirements.lock /
# Packages are checked against the lock file's hashes. The next stage installs only these.
RUN pip download --quiet --require-hashes --requirement /requirements.lock --dest /packages

FROM python:3.14-slim
WORKDIR /src
COPY pyproject.toml LICENSE ./
COPY ledger ledger
COPY producers producers
COPY consumers consumers
COPY sql sql
RUN --mount=type=bind,from=packages,source=/packages,target=/packages \
    pip install --quiet --no-cache-dir --no-index --find-links /packages ".[notifications]" && rm -rf /src
# Existing volumes belong to the id 999. A new volume takes the owner and mode of the folder on which it is mounted.
# Any user can write to the home folder, so that a producer's job also runs under an id that its cluster assigns.
RUN groupadd --system --gid 999 apply-ledger \
    && useradd --system --uid 999 --gid 999 --home-dir /home/apply-ledger apply-ledger \
    && install --directory --owner apply-ledger --mode 1777 /home/apply-ledger \
    && install --directory --owner apply-ledger /runs /checkpoints \
    && install --directory --owner apply-ledger --mode 700 /keys
# Kubernetes can check runAsNonRoot only against a number.
USER 999:999
WORKDIR /home/apply-ledger
ENV HOME=/home/apply-ledger PYTHONUNBUFFERED=1
ENTRYPOINT ["apply-ledger"]
CMD ["--help"]
