# Runs the distributed runtime on one machine: Kafka, Redis, Qdrant, one worker per role, and a gateway.
#
#   docker compose -f deploy/compose.yaml up --build --wait                 serves http://127.0.0.1:8080
#   docker compose -f deploy/compose.yaml run --rm --build demo             runs the demo on it
#   docker compose -f deploy/compose.yaml --profile watch up --wait         with Prometheus (9090) and Grafana (3000)
#   VIEWS=kvrocks docker compose -f deploy/compose.yaml --profile kvrocks up --wait     with the views on disk
#   docker compose -f deploy/compose.yaml exec gateway mnemolog clients create --tenant acme
#   docker compose -f deploy/compose.yaml down                              keeps the volumes; `down --volumes` does not
#
# The single broker has no replication, so use this only for development and tests. For production, see
# deploy/kubernetes. To add workers, use `up --scale sequencer=2 --scale projector=2`.
#
# Choose VIEWS before the first start, because erasures do not reach the previous store after a switch. `down` orphans
# unnamed volumes, such as the sequencer snapshots, which contain ids but no text. The next `up` rebuilds them, and
# `docker volume prune` removes the old ones.
#
# Health checks with spaces in an argument use CMD-SHELL, because Podman 5 splits CMD arguments at spaces. They bypass
# proxies, because the container engine may pass on the host's proxy variables.

name: mnemolog

x-settings: &settings
  MNEMOLOG_RUNTIME: kafka
  MNEMOLOG_KAFKA: kafka:9092
  MNEMOLOG_PARTITIONS: "16"
  MNEMOLOG_REDIS: redis://${VIEWS:-redis}:6379/0
  MNEMOLOG_QDRANT: http://qdrant:6333
  MNEMOLOG_HOST: 0.0.0.0
  MNEMOLOG_LOG_FORMAT: json
  MNEMOLOG_EXTRACT_URL:
  MNEMOLOG_EXTRACT_MODEL:
  MNEMOLOG_LEARN_AFTER:
  MNEMOLOG_LEARN_TIMEZONE:
  MNEMOLOG_METRICS_TOKEN_FILE: /secrets/metrics-token

x-mnemolog: &mnemolog
  image: mnemolog:0.14.0-light
  pull_policy: never  # the `secrets` service builds the image
  environment: *settings
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  init: true
  stop_grace_period: 60s
  restart: unless-stopped
  volumes: ["secrets:/secrets:ro"]

x-worker: &worker
  <<: *mnemolog
  environment:
    <<: *settings
    MNEMOLOG_HEALTH_PORT: "8081"
  healthcheck: &worker-check
    test:
      - CMD-SHELL
      - no_proxy=127.0.0.1 python -c
        "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8081/health/ready', timeout=2)"
    interval: 10s
    timeout: 5s
    start_period: 60s
    retries: 6
  depends_on:
    topics: {condition: service_completed_successfully}
    redis: {condition: service_healthy}
    kvrocks: {condition: service_healthy, required: false}
    qdrant: {condition: service_healthy}

services:
  kafka:
    image: apache/kafka:4.3.1
    environment:
      CLUSTER_ID: bW5lbW9sb2ctY29tcG9zZQ
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,HOST://127.0.0.1:9092
      KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
      KAFKA_HEAP_OPTS: -Xmx512m
    ports: ["127.0.0.1:9092:9094"]  # for producers and consumers on this machine
    volumes: ["kafka:/var/lib/kafka/data"]
    stop_grace_period: 60s
    restart: unless-stopped
    healthcheck:
      # Kafka's own tools would start a JVM for each check, which costs three seconds of CPU.
      test: ["CMD-SHELL", "bash -c ': > /dev/tcp/127.0.0.1/9092'"]
      interval: 10s
      timeout: 3s
      start_period: 60s
      retries: 6

  # The rows can be rebuilt from the log. The append-only file makes a restart faster.
  redis:
    image: redis:7.4
    command: [redis-server, --appendonly, "yes", --appendfsync, everysec, --save, "", --maxmemory-policy, noeviction]
    volumes: ["redis:/data"]
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      interval: 5s
      timeout: 3s
      retries: 6

  # Replaces Redis with on-disk storage if VIEWS=kvrocks is set. Old write-ahead logs are not kept, because they contain
  # erased data.
  kvrocks:
    image: apache/kvrocks:2.14.0
    profiles: [kvrocks]
    entrypoint: [kvrocks]
    command:
      - --bind
      - 0.0.0.0
      - --port
      - "6379"
      - --dir
      - /var/lib/kvrocks
      - --rocksdb.wal_ttl_seconds
      - "0"
      - --rocksdb.wal_size_limit_mb
      - "0"
      - --rocksdb.block_cache_size
      - "512"
    volumes: ["kvrocks:/var/lib/kvrocks"]
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "redis-cli", "-p", "6379", "ping"]
      interval: 5s
      timeout: 3s
      retries: 6

  # The vectors can be rebuilt from the log, too.
  qdrant:
    image: qdrant/qdrant:v1.18.3
    environment:
      QDRANT__TELEMETRY_DISABLED: "true"
    volumes: ["qdrant:/qdrant/storage"]
    ulimits: {nofile: 65536} # Docker allows 1,024, and Qdrant does not raise that.
    restart: unless-stopped
    healthcheck:
      test: ["CMD-SHELL", "bash -c ': > /dev/tcp/127.0.0.1/6333'"]
      interval: 5s
      timeout: 3s
      retries: 6

  # Creates the access token key (for gateways only) and the metrics token, and stores them in volumes.
  secrets:
    <<: *mnemolog
    build: &build
      context: ..
      dockerfile: deploy/Dockerfile
      target: light
    command:
      - python
      - -c
      - |
        import pathlib, secrets
        pathlib.Path("/secrets/token-key").unlink(missing_ok=True)  # the old location, which every service could read
        for name in ("/signing/token-key", "/secrets/metrics-token"):
            path = pathlib.Path(name)
            if not path.exists():
                path.write_text(secrets.token_hex(32))
                path.chmod(0o444)
    environment: {}
    user: "0:0"
    network_mode: none
    restart: "no"
    volumes: ["secrets:/secrets", "signing:/signing"]

  topics:
    <<: *mnemolog
    command: [mnemolog, topics, create]
    restart: "no"
    depends_on:
      secrets: {condition: service_completed_successfully}
      kafka: {condition: service_healthy}

  router:
    <<: *worker
    command: [mnemolog, worker, router]

  # Each container has its own /data volume, which Compose keeps when it replaces the container.
  sequencer:
    <<: *worker
    volumes: ["secrets:/secrets:ro", /data]
    stop_grace_period: 90s
    healthcheck:
      <<: *worker-check
      start_period: 30m  # the gateway waits while large snapshots are checked or rebuilt
    command: [mnemolog, worker, sequencer]

  projector:
    <<: *worker
    command: [mnemolog, worker, projector]

  vectors:
    <<: *worker
    command: [mnemolog, worker, vectors]

  # One process is enough, because a second would only send duplicate commands. The volume stores the time of the last
  # sweep.
  retention:
    <<: *worker
    command: [mnemolog, worker, retention]
    volumes: ["secrets:/secrets:ro", "retention:/data"]

  # Reads the language model settings from your shell's environment.
  extraction:
    <<: *worker
    profiles: [extraction]
    command: [mnemolog, worker, extraction]
    environment:
      <<: *settings
      MNEMOLOG_HEALTH_PORT: "8081"
      MNEMOLOG_EXTRACT_KEY:

  gateway:
    <<: *mnemolog
    command: [mnemolog, serve]
    environment:
      <<: *settings
      MNEMOLOG_TOKEN_KEY_FILE: /signing/token-key
      MNEMOLOG_EXTRACT_KEY:
      MNEMOLOG_CHAT_URL:
      MNEMOLOG_CHAT_KEY:
    volumes: ["secrets:/secrets:ro", "signing:/signing:ro"]
    ports: ["127.0.0.1:8080:8080"]
    healthcheck:
      test:
        - CMD-SHELL
        - no_proxy=127.0.0.1 python -c
          "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8080/health/ready', timeout=2)"
      interval: 10s
      timeout: 5s
      start_period: 60s
      retries: 6
    depends_on:
      sequencer: {condition: service_healthy}
      projector: {condition: service_healthy}
      vectors: {condition: service_started}

  demo:
    <<: *mnemolog
    profiles: [demo]
    image: mnemolog:0.14.0-demo
    build:
      <<: *build
      target: demo
    command: [mnemolog, demo, --to, "http://gateway:8080"]
    restart: "no"
    depends_on:
      gateway: {condition: service_healthy}

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [watch]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
      - secrets:/secrets:ro
    ports: ["127.0.0.1:9090:9090"]
    restart: unless-stopped
    depends_on:
      secrets: {condition: service_completed_successfully}
    healthcheck:
      test: ["CMD", "wget", "-Y", "off", "-q", "-O", "/dev/null", "http://127.0.0.1:9090/-/ready"]
      interval: 10s
      timeout: 3s
      retries: 6

  # Anyone on this machine can view the dashboard without logging in. There is no administrator, so it is read-only.
  grafana:
    image: grafana/grafana:12.1.0
    profiles: [watch]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/boards/mnemolog.json
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/boards:/etc/grafana/boards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped
    depends_on:
      prometheus: {condition: service_healthy}

volumes:
  kafka:
  redis:
  kvrocks:
  qdrant:
  secrets:
  signing:
  retention:
  prometheus:
  grafana:
