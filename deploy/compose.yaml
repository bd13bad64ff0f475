# Three data centers on this machine, each with its own network, NATS server and three nodes:
#     docker compose -f deploy/compose.yaml up -d
# returns when all nine nodes are ready. docs/deploying.md continues from there.
#
# Nodes are in the network of their data center only. A NATS server is in those of the other two as well:
# these connections are the links between data centers, and deploy/cut removes them.
#
# All connections use TLS, with certificates that the first start makes. A data center has its own keys only, the container
# `client` those of an operator. On the host only loopback ports are bound, two for each data center.
#
# Works with Compose v2, and with v1 from 1.29 on (docker-compose -f deploy/compose.yaml up -d).

x-build: &build
  context: ..
  dockerfile: deploy/Dockerfile
  args:
    PYTHON_IMAGE: ${CRDTKV_PYTHON_IMAGE:-python:3.14-slim-bookworm}
    NATS_BOX_IMAGE: ${CRDTKV_NATS_BOX_IMAGE:-natsio/nats-box:0.20.2}
    PIP_OPTIONS: ${CRDTKV_PIP_OPTIONS:-}
    PACKAGE: ${CRDTKV_PACKAGE:-compiled}

x-configuration: &configuration "./datacenters.yaml:/etc/crdtkv/datacenters.yaml:ro"

x-container: &container
  image: crdtkv/node:${CRDTKV_TAG:-local}
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 2g
  pids_limit: 256

x-running: &running
  restart: unless-stopped
  stop_grace_period: 30s   # a stopping node first waits for its clients to leave, for 5 s at most
  depends_on:
    certificates: { condition: service_completed_successfully }

x-node: &node
  <<: [*container, *running]
  environment: { CRDTKV_RUNTIME_DIR: /run/crdtkv }

x-nats: &nats
  <<: [*container, *running]
  image: ${CRDTKV_NATS_IMAGE:-nats:2.14-alpine}
  command: ["--config", "/etc/nats/crdtkv.conf"]
  user: "10001:10001"

services:
  certificates:            # builds the image of all nodes; makes the certificates that are missing, and ends
    <<: *container
    build: { <<: *build, target: node }
    user: "0:0"            # it makes the files for the user of all others
    tmpfs: [/tmp, /bundles]
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    entrypoint: [sh, -euc]
    command:
      - |
        crdtkv provision --directory /authority --operator admin --bundles /bundles --mounted-at /etc/crdtkv-certificates
        cp /authority/http.token /authority/ca.crt /bundles/monitoring
        chown -R 10001:10001 /bundles/*
        for store in /stores/*; do
          [ "$$(stat -c %u "$$store")" = 10001 ] || chown -R 10001:10001 "$$store"
        done
    healthcheck: { disable: true }
    volumes:
      - *configuration
      - "authority:/authority"
      - "certificates-eu:/bundles/eu"
      - "certificates-us:/bundles/us"
      - "certificates-ap:/bundles/ap"
      - "certificates-admin:/bundles/operator.admin"
      - "nats-eu:/stores/eu"
      - "nats-us:/stores/us"
      - "nats-ap:/stores/ap"
      - "certificates-monitoring:/bundles/monitoring"
      - "prometheus:/stores/prometheus"
      - "grafana:/stores/grafana"

  nats-eu:
    <<: *nats
    environment: { NATS_NAME: eu }
    networks: [eu, us, ap]
    volumes: ["./nats.conf:/etc/nats/crdtkv.conf:ro", "certificates-eu:/etc/crdtkv-certificates:ro", "nats-eu:/data"]
  eu-1:
    <<: *node
    command: node eu-1
    networks: [eu]
    ports: ["127.0.0.${CRDTKV_LOOPBACK:-1}:7401:7400", "127.0.0.${CRDTKV_LOOPBACK:-1}:7421:7480"]
    volumes: [*configuration, "certificates-eu:/etc/crdtkv-certificates:ro", "eu-1:/var/lib/crdtkv"]
  eu-2:
    <<: *node
    command: node eu-2
    networks: [eu]
    volumes: [*configuration, "certificates-eu:/etc/crdtkv-certificates:ro", "eu-2:/var/lib/crdtkv"]
  eu-3:
    <<: *node
    command: node eu-3
    networks: [eu]
    volumes: [*configuration, "certificates-eu:/etc/crdtkv-certificates:ro", "eu-3:/var/lib/crdtkv"]

  nats-us:
    <<: *nats
    environment: { NATS_NAME: us }
    networks: [us, eu, ap]
    volumes: ["./nats.conf:/etc/nats/crdtkv.conf:ro", "certificates-us:/etc/crdtkv-certificates:ro", "nats-us:/data"]
  us-1:
    <<: *node
    command: node us-1
    networks: [us]
    ports: ["127.0.0.${CRDTKV_LOOPBACK:-1}:7501:7400", "127.0.0.${CRDTKV_LOOPBACK:-1}:7521:7480"]
    volumes: [*configuration, "certificates-us:/etc/crdtkv-certificates:ro", "us-1:/var/lib/crdtkv"]
  us-2:
    <<: *node
    command: node us-2
    networks: [us]
    volumes: [*configuration, "certificates-us:/etc/crdtkv-certificates:ro", "us-2:/var/lib/crdtkv"]
  us-3:
    <<: *node
    command: node us-3
    networks: [us]
    volumes: [*configuration, "certificates-us:/etc/crdtkv-certificates:ro", "us-3:/var/lib/crdtkv"]

  nats-ap:
    <<: *nats
    environment: { NATS_NAME: ap }
    networks: [ap, eu, us]
    volumes: ["./nats.conf:/etc/nats/crdtkv.conf:ro", "certificates-ap:/etc/crdtkv-certificates:ro", "nats-ap:/data"]
  ap-1:
    <<: *node
    command: node ap-1
    networks: [ap]
    ports: ["127.0.0.${CRDTKV_LOOPBACK:-1}:7601:7400", "127.0.0.${CRDTKV_LOOPBACK:-1}:7621:7480"]
    volumes: [*configuration, "certificates-ap:/etc/crdtkv-certificates:ro", "ap-1:/var/lib/crdtkv"]
  ap-2:
    <<: *node
    command: node ap-2
    networks: [ap]
    volumes: [*configuration, "certificates-ap:/etc/crdtkv-certificates:ro", "ap-2:/var/lib/crdtkv"]
  ap-3:
    <<: *node
    command: node ap-3
    networks: [ap]
    volumes: [*configuration, "certificates-ap:/etc/crdtkv-certificates:ro", "ap-3:/var/lib/crdtkv"]

  client:                  # the `crdtkv` CLI, and `nats` if it is available, in all three networks, as operator `admin`
    <<: *container
    image: crdtkv/client:${CRDTKV_TAG:-local}
    build: { <<: *build, target: "${CRDTKV_CLIENT_TARGET:-client}" }
    read_only: false
    entrypoint: ["sleep", "infinity"]
    stop_signal: SIGKILL
    healthcheck: { disable: true }
    networks: [eu, us, ap]
    volumes: [*configuration, "certificates-admin:/etc/crdtkv-certificates:ro"]
    environment:
      NATS_CA: /etc/crdtkv-certificates/ca.crt
      NATS_CERT: /etc/crdtkv-certificates/operator.admin.crt
      NATS_KEY: /etc/crdtkv-certificates/operator.admin.key
    depends_on:            # so `up` returns when everything is ready
      eu-1: { condition: service_healthy }
      eu-2: { condition: service_healthy }
      eu-3: { condition: service_healthy }
      us-1: { condition: service_healthy }
      us-2: { condition: service_healthy }
      us-3: { condition: service_healthy }
      ap-1: { condition: service_healthy }
      ap-2: { condition: service_healthy }
      ap-3: { condition: service_healthy }

  archiver:                # only with `--profile archive`; for S3, set CRDTKV_BACKUPS and the AWS settings
    <<: [*container, *running]
    profiles: [archive]
    command: ["backup", "follow", "${CRDTKV_BACKUPS:-backups}"]
    healthcheck: { disable: true }
    networks: [eu, us, ap]
    volumes: [*configuration, "certificates-admin:/etc/crdtkv-certificates:ro", "archiver:/var/lib/crdtkv"]
    environment:
      TMPDIR: /var/lib/crdtkv
      AWS_ACCESS_KEY_ID:
      AWS_SECRET_ACCESS_KEY:
      AWS_DEFAULT_REGION:
      AWS_ENDPOINT_URL:

  prometheus:              # only with `--profile monitoring`
    <<: [*container, *running]
    profiles: [monitoring]
    image: ${CRDTKV_PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    user: "10001:10001"
    command: ["--config.file=/etc/prometheus/containers.yaml", "--storage.tsdb.path=/data"]
    networks: [eu, us, ap]
    ports: ["127.0.0.${CRDTKV_LOOPBACK:-1}:9090:9090"]
    volumes: ["./monitoring:/etc/prometheus:ro", "certificates-monitoring:/etc/crdtkv-certificates:ro", "prometheus:/data"]

  grafana:                 # only with `--profile monitoring`; everybody on this machine may look, nobody may change
    <<: [*container, *running]
    profiles: [monitoring]
    image: ${CRDTKV_GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    user: "10001:10001"
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/crdtkv.json
    networks: [eu]
    ports: ["127.0.0.${CRDTKV_LOOPBACK:-1}:3000:3000"]
    volumes:
      - "./monitoring/grafana:/etc/grafana/provisioning:ro"
      - "./monitoring/grafana-dashboard.json:/dashboards/crdtkv.json:ro"
      - "grafana:/var/lib/grafana"

networks:
  eu:
  us:
  ap:

volumes:
  authority:               # its key signs certificates; only the service `certificates` has it
  certificates-eu:
  certificates-us:
  certificates-ap:
  certificates-admin:
  certificates-monitoring: # the token for the metrics
  archiver:
  prometheus:
  grafana:
  nats-eu:
  eu-1:
  eu-2:
  eu-3:
  nats-us:
  us-1:
  us-2:
  us-3:
  nats-ap:
  ap-1:
  ap-2:
  ap-3:
