# Three nodes, Prometheus and Grafana on one machine. docs/guides/install.md shows how to create the secrets in .env.
name: kiwi

x-node: &node
  image: ${IMAGE:-kiwi}
  restart: unless-stopped
  # This is longer than the server's shutdown-timeout.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, curl, -fsS, --noproxy, "*", "http://127.0.0.1:9722/readyz"]
    interval: 10s
    timeout: 5s
    start_period: 10m
  user: "999:999"
  read_only: true
  # kiwi-ctl needs a scratch folder to check a backup.
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {core: 0}

x-options: &options
  KIWI_REQUIREPASS: ${CLIENT_PASSWORD:?see docs/guides/install.md}
  KIWI_RAFT_SECRET: ${RAFT_SECRET:?see docs/guides/install.md}
  KIWI_RAFT_BIND: 0.0.0.0
  KIWI_RAFT_PORT: 16379
  KIWI_RAFT_INITIAL_MEMBERS: 1@kiwi1:16379,2@kiwi2:16379,3@kiwi3:16379
  # Nodes that have lost all their data stay uninitialized, instead of bootstrapping an empty cluster.
  KIWI_RAFT_BOOTSTRAP: "no"
  KIWI_METRICS_BIND: 0.0.0.0
  KIWI_METRICS_PORT: 9722
  KIWI_METRICS_TOKEN: ${METRICS_TOKEN:?see docs/guides/install.md}
  # kiwi-ctl reads this variable.
  REDISCLI_AUTH: ${CLIENT_PASSWORD}

services:
  kiwi1:
    <<: *node
    environment: {<<: *options, KIWI_RAFT_NODE_ID: 1, KIWI_RAFT_ANNOUNCE_HOST: kiwi1}
    ports: ["127.0.0.1:7001:6379"]
    volumes: ["kiwi1:/data"]
  kiwi2:
    <<: *node
    environment: {<<: *options, KIWI_RAFT_NODE_ID: 2, KIWI_RAFT_ANNOUNCE_HOST: kiwi2}
    ports: ["127.0.0.1:7002:6379"]
    volumes: ["kiwi2:/data"]
  kiwi3:
    <<: *node
    environment: {<<: *options, KIWI_RAFT_NODE_ID: 3, KIWI_RAFT_ANNOUNCE_HOST: kiwi3}
    ports: ["127.0.0.1:7003:6379"]
    volumes: ["kiwi3:/data"]

  # This job runs at each `up`. Its volume keeps the bootstrap record, so it bootstraps the cluster only once.
  # Do not rename the volume: without the record, the job could bootstrap a second cluster.
  create:
    <<: *node
    restart: "no"
    entrypoint: [kiwi-ctl, --timeout=60, create, --record=/data/record, "kiwi1:16379", "kiwi2:16379", "kiwi3:16379"]
    environment: {KIWI_RAFT_SECRET: "${RAFT_SECRET}"}
    healthcheck: {disable: true}
    depends_on: [kiwi1, kiwi2, kiwi3]
    volumes: ["founding:/data"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    secrets: [metrics-token]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../../docs/alerts/kiwi.yml:/etc/prometheus/kiwi.yml:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:?see docs/guides/install.md}
    ports: ["127.0.0.1:3000:3000"]
    # `up --wait` takes the end of a job for a failure, unless a service waits for that end.
    depends_on: {create: {condition: service_completed_successfully, required: false}}
    volumes:
      - ./grafana-datasource.yml:/etc/grafana/provisioning/datasources/kiwi.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/kiwi.yml:ro
      - ../../../docs/grafana:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana

secrets:
  metrics-token: {environment: METRICS_TOKEN}

volumes: {kiwi1: {}, kiwi2: {}, kiwi3: {}, founding: {}, prometheus: {}, grafana: {}}
