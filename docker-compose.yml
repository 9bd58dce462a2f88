# PostgreSQL, Kafka, a worker and the HTTP API. See docs/how-to/deployment.md.
#
# First, save two passwords in .env. Compose reads that file for every command, so keep it:
#   touch .env && chmod 600 .env && mkdir -p syncs
#   grep -q ^POSTGRES_PASSWORD= .env || echo "POSTGRES_PASSWORD=$(openssl rand -hex 24)" >> .env
#   grep -q ^LEDGER_PASSWORD= .env || echo "LEDGER_PASSWORD=$(openssl rand -hex 24)" >> .env
#
# Add the lines INFRAHUB_ADDRESS=https://... and INFRAHUB_API_TOKEN=... to it, and start the services:
#   docker compose up --detach --build --wait
#   docker compose run --rm worker token create NAME --role reader      # the API requires a token
#   docker compose run --rm migrate token create NAME --role approver   # only the administrator can
#
# For scheduled syncs and notifications, put apply-ledger.toml and the files that it names in $SYNCS (default ./syncs),
# and secrets such as NETBOX_TOKEN and APPRISE_URL in ./worker.env.
#
# To sign checkpoints:
#   docker compose run --rm worker checkpoint key new service
#   echo APPLY_LEDGER_CHECKPOINT_SECONDS=900 >> worker.env && docker compose up --detach worker
#
# To publish the change feed:
#   echo APPLY_LEDGER_KAFKA__CHANGE_TOPIC=ledger-changes >> worker.env && docker compose up --detach worker
#
# A producer, on this host or in a pipeline, needs no database login and shares no files with the service:
#   docker compose run --rm worker token create NAME --role operator --source SOURCE
#   export APPLY_LEDGER_SERVER=http://127.0.0.1:8400 APPLY_LEDGER_TOKEN=...
#   export APPLY_LEDGER_KAFKA__BROKERS=127.0.0.1:19092                  # optional: commit through Kafka
#   apply-ledger sync --config-file FILE
#
# PostgreSQL alone: docker compose up --detach postgres
#
# The profile "infrahub" starts a real Infrahub for tests. See docs/development/live-infrahub.md.
x-ledger: &ledger
  image: apply-ledger:1.0.0rc5
  pull_policy: never # "migrate" builds it
  environment: &ledger-environment
    # The driver reads PGPASSWORD, so the password needs no URL encoding.
    APPLY_LEDGER_DSN: postgresql://apply_ledger@postgres:5432/apply_ledger
    PGPASSWORD: ${LEDGER_PASSWORD:?save it in .env, as the top of docker-compose.yml shows}
    APPLY_LEDGER_KAFKA__BROKERS: kafka:9092
    INFRAHUB_ADDRESS: ${INFRAHUB_ADDRESS:-}
    INFRAHUB_DEFAULT_BRANCH: ${INFRAHUB_DEFAULT_BRANCH:-main}
    INFRAHUB_API_TOKEN: ${INFRAHUB_API_TOKEN:-}
    INFRAHUB_SYNC_CACHE_DIR: /runs
  volumes:
    - &runs runs:/runs # the plans and caches of scheduled passes
    - &syncs ${SYNCS:-./syncs}:/home/apply-ledger/.config/apply-ledger:ro
  # A crafted snapshot can exhaust memory; see docs/SECURITY.md.
  mem_limit: 4g
  restart: unless-stopped
x-infrahub: &infrahub
  image: registry.opsmill.io/opsmill/infrahub:1.11.9
  profiles: [infrahub]
  environment: &infrahub-environment
    # There are no default credentials: the services reject empty values.
    INFRAHUB_DB_ADDRESS: infrahub-database
    INFRAHUB_DB_USERNAME: neo4j
    INFRAHUB_DB_PASSWORD: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_BROKER_ADDRESS: infrahub-queue
    INFRAHUB_BROKER_USERNAME: infrahub
    INFRAHUB_BROKER_PASSWORD: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_CACHE_ADDRESS: infrahub-cache
    INFRAHUB_WORKFLOW_ADDRESS: infrahub-workflows
    INFRAHUB_WORKFLOW_PORT: "4200"
    INFRAHUB_ADDRESS: http://infrahub:8000
    INFRAHUB_INTERNAL_ADDRESS: http://infrahub:8000
    INFRAHUB_INITIAL_ADMIN_TOKEN: ${INFRAHUB_TEST_TOKEN:-}
    INFRAHUB_INITIAL_ADMIN_PASSWORD: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_INITIAL_AGENT_TOKEN: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_API_TOKEN: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_SECURITY_SECRET_KEY: ${INFRAHUB_TEST_PASSWORD:-}
    INFRAHUB_TELEMETRY_OPTOUT: "true"
    PREFECT_API_URL: http://infrahub-workflows:4200/api
services:
  postgres:
    image: postgres:18
    environment:
      POSTGRES_DB: apply_ledger
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?save it in .env, as the top of docker-compose.yml shows}
    ports:
      - "127.0.0.1:${POSTGRES_PORT:-5432}:5432"
    volumes:
      - postgres:/var/lib/postgresql
    healthcheck:
      # While the image initialises a database, a temporary server answers on the socket, but not over TCP.
      # No shell: a check that times out would leave an orphan, whose exit makes PostgreSQL end every session.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres, --dbname, apply_ledger]
      interval: 5s
      timeout: 3s
      retries: 20
    restart: unless-stopped

  # Creates or upgrades the schema, as the administrator.
  migrate:
    <<: *ledger
    build: . # only here, because parallel builds of one tag can collide
    command: [migrate]
    environment:
      APPLY_LEDGER_DSN: postgresql://postgres@postgres:5432/apply_ledger
      APPLY_LEDGER_ADMIN_DSN: postgresql://postgres@postgres:5432/apply_ledger
      PGPASSWORD: ${POSTGRES_PASSWORD:?save it in .env, as the top of docker-compose.yml shows}
    volumes: []
    depends_on:
      postgres: {condition: service_healthy}
    restart: "no"

  # Creates the service's login, which can call the ledger's functions but owns nothing.
  role:
    image: postgres:18
    command: [psql, --no-psqlrc, --quiet, --set=ON_ERROR_STOP=1, --file=/role.sql]
    environment:
      PGHOST: postgres
      PGUSER: postgres
      PGDATABASE: apply_ledger
      PGPASSWORD: ${POSTGRES_PASSWORD:?save it in .env, as the top of docker-compose.yml shows}
      LEDGER_PASSWORD: ${LEDGER_PASSWORD:?save it in .env, as the top of docker-compose.yml shows}
    configs:
      - {source: role, target: /role.sql}
    depends_on:
      migrate: {condition: service_completed_successfully}
    restart: "no"

  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: INSIDE://:9092,CONTROLLER://:9093,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,HOST://127.0.0.1:${KAFKA_PORT:-19092}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_OFFSETS_RETENTION_MINUTES: "43200" # matches the commit topic's retention
      # One broker, so one replica. For three, see docs/concepts/kafka.md.
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
    ports:
      - "127.0.0.1:${KAFKA_PORT:-19092}:19092"
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      # Kafka's own tools start a JVM, which takes seconds of CPU time for each check.
      test: [CMD, bash, -c, "</dev/tcp/kafka/9092"]
      interval: 5s
      timeout: 3s
      retries: 20
      start_period: 60s
    restart: unless-stopped

  # Creates the missing topics. It reads the worker's settings, because they may name a topic for the change feed.
  topics:
    <<: *ledger
    command: [kafka, init]
    environment:
      APPLY_LEDGER_KAFKA__BROKERS: kafka:9092
    volumes:
      - *syncs
    env_file:
      - &worker-env {path: worker.env, required: false}
    depends_on:
      kafka: {condition: service_healthy}
    restart: "no"

  # Runs schedules, writers, notifications, intake and relay. Add workers with `docker compose up --scale worker=3`.
  worker:
    <<: *ledger
    command: [work, --metrics-port, "9400", --metrics-host, 0.0.0.0]
    environment:
      <<: *ledger-environment
      APPLY_LEDGER_CHECKPOINT_KEYS: /keys
      APPLY_LEDGER_CHECKPOINT_DIR: /checkpoints
    volumes:
      - *runs
      - *syncs
      - keys:/keys # the API does not get the signing key
      - checkpoints:/checkpoints
    ports:
      # Each worker takes one free port, so this range allows four. See examples/deploy/prometheus.yml.
      - "127.0.0.1:${METRICS_PORTS:-9400-9403}:9400"
    env_file:
      - *worker-env
    init: true # reaps the processes of scheduled passes
    depends_on:
      role: {condition: service_completed_successfully}
      topics: {condition: service_completed_successfully}
      kafka: {condition: service_healthy}
    healthcheck:
      test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:9400/healthz', timeout=5)"]
      interval: 10s
      timeout: 10s
      retries: 6
      start_period: 30s
    # Must exceed writer.request_timeout, so that the operation in flight is recorded.
    stop_grace_period: 60s

  # Published on loopback without TLS. Requests need a token; see docs/reference/api.md.
  api:
    <<: *ledger
    command: [serve, --host, 0.0.0.0, --port, "8400"]
    depends_on:
      role: {condition: service_completed_successfully}
      topics: {condition: service_completed_successfully}
    ports:
      - "127.0.0.1:${API_PORT:-8400}:8400"
    healthcheck:
      test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:8400/healthz', timeout=5)"]
      interval: 10s
      timeout: 10s
      retries: 6
      start_period: 30s

  infrahub:
    <<: *infrahub
    command:
      - sh
      - -euc
      - |
        : "$${INFRAHUB_INITIAL_ADMIN_TOKEN:?set INFRAHUB_TEST_TOKEN to a UUID of your own}"
        : "$${INFRAHUB_DB_PASSWORD:?set INFRAHUB_TEST_PASSWORD to a UUID of your own}"
        exec gunicorn --config backend/infrahub/serve/gunicorn_config.py --workers 2 infrahub.server:app
    depends_on:
      infrahub-database: {condition: service_healthy}
      infrahub-queue: {condition: service_healthy}
      infrahub-cache: {condition: service_started}
      infrahub-workflows: {condition: service_healthy}
    ports:
      - "127.0.0.1:${INFRAHUB_TEST_PORT:-8000}:8000"
    healthcheck: {test: "curl -sf http://localhost:8000/api/config", interval: 5s, timeout: 5s, retries: 60}

  infrahub-worker:
    <<: *infrahub
    command: prefect worker start --type infrahubasync --pool infrahub-worker --with-healthcheck
    depends_on:
      infrahub: {condition: service_healthy}

  infrahub-workflows:
    <<: *infrahub
    command: uvicorn --host 0.0.0.0 --port 4200 --factory infrahub.prefect_server.app:create_infrahub_prefect
    environment:
      PREFECT_SERVER_ANALYTICS_ENABLED: "false"
    healthcheck: {test: "curl -sf http://localhost:4200/api/health", interval: 5s, timeout: 5s, retries: 30}

  infrahub-database:
    image: neo4j:5.26.31-community
    profiles: [infrahub]
    environment:
      NEO4J_AUTH: neo4j/${INFRAHUB_TEST_PASSWORD:-}
    volumes:
      - infrahub-database:/data
    healthcheck: {test: "wget -qO /dev/null http://localhost:7474", interval: 5s, timeout: 5s, retries: 30}

  infrahub-queue:
    image: rabbitmq:4.2.1-management
    profiles: [infrahub]
    environment:
      RABBITMQ_DEFAULT_USER: infrahub
      RABBITMQ_DEFAULT_PASS: ${INFRAHUB_TEST_PASSWORD:-}
    healthcheck: {test: "rabbitmq-diagnostics -q check_port_connectivity", interval: 5s, timeout: 30s, retries: 30}

  infrahub-cache:
    image: redis:8.4.0
    profiles: [infrahub]
configs:
  role:
    content: |
      \getenv password LEDGER_PASSWORD
      SELECT 'CREATE ROLE apply_ledger LOGIN'
       WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'apply_ledger')
      \gexec
      ALTER ROLE apply_ledger PASSWORD :'password';
      GRANT ledger_writer TO apply_ledger;
volumes:
  runs:
  keys:
  checkpoints:
  postgres:
  kafka:
  infrahub-database:
