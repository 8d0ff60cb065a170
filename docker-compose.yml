# A cluster of three nodes and a gateway, with Prometheus, Alertmanager and Grafana. docs/operating/docker.md has the
# commands.
#
# The nodes speak TLS and want to know who asks: the service `secrets` makes the certificates, secrets
# and users before they start. Written in what Compose 1.29 and Compose v2 have in common.

x-image: &image
  image: kvorum
  # Built locally; a registry's image of this name would be a stranger's.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  depends_on:
    secrets:
      condition: service_completed_successfully
  restart: unless-stopped
  # To hand over and to sync what it has.
  stop_grace_period: 30s
  # The index and the buffers default to shares of it.
  mem_limit: 1g

x-settings: &settings
  KVORUM_PEERS: ${KVORUM_PEERS:-node1:50051,node2:50051,node3:50051}
  KVORUM_DEFAULT_PARTITIONS: ${KVORUM_DEFAULT_PARTITIONS:-}
  KVORUM_SHOWCASE: ${KVORUM_SHOWCASE:-false}
  KVORUM_AUTH: required
  KVORUM_USERS_FILE: /secrets/users.toml
  KVORUM_JWT_SECRET_FILE: /secrets/token.secret
  KVORUM_CLUSTER_SECRET_FILE: /secrets/cluster.secret
  KVORUM_TLS_CA: /secrets/ca.crt
  # Nothing, unless deploy/compose/secure.env is used.
  KVORUM_MASTER_KEY_FILE: ${KVORUM_MASTER_KEY_FILE:-}
  KVORUM_AUDIT_LOG: ${KVORUM_AUDIT_LOG:-}
  # For commands that are run in the container.
  KVORUM_TOKEN_FILE: /secrets/token

services:
  secrets:
    <<: *image
    # Only this service builds the image, and the others depend on it. Compose builds services in
    # parallel, and fails if two export the same tag.
    build:
      context: .
      dockerfile: deploy/docker/Dockerfile
    # Its first run permits node1 to create the cluster.
    command: secrets --dir /secrets --authority /authority --bootstrap /data --gateway gateway node1 node2 node3 node4
    environment:
      KVORUM_USERS_FILE: /secrets/users.toml
    healthcheck:
      disable: true
    network_mode: none
    volumes:
      - secrets:/secrets
      - authority:/authority
      - node1:/data

  node1:
    <<: *node
    hostname: node1
    environment:
      <<: *settings
      KVORUM_NODE_NUM: 1
      KVORUM_TLS_CERT: /secrets/node-1.crt
      KVORUM_TLS_KEY: /secrets/node-1.key
    ports:
      - "127.0.0.1:6379:6379"
      - "127.0.0.1:8001:8001"
      - "127.0.0.1:50051:50051"
    volumes:
      - node1:/data
      - secrets:/secrets:ro

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *settings
      KVORUM_NODE_NUM: 2
      KVORUM_TLS_CERT: /secrets/node-2.crt
      KVORUM_TLS_KEY: /secrets/node-2.key
    ports:
      - "127.0.0.1:6380:6379"
      - "127.0.0.1:8002:8001"
      - "127.0.0.1:50052:50051"
    volumes:
      - node2:/data
      - secrets:/secrets:ro

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *settings
      KVORUM_NODE_NUM: 3
      KVORUM_TLS_CERT: /secrets/node-3.crt
      KVORUM_TLS_KEY: /secrets/node-3.key
    ports:
      - "127.0.0.1:6381:6379"
      - "127.0.0.1:8003:8001"
      - "127.0.0.1:50053:50051"
    volumes:
      - node3:/data
      - secrets:/secrets:ro

  # With deploy/compose/four-nodes.env, which also tells the others of it.
  node4:
    <<: *node
    profiles: [four-nodes]
    hostname: node4
    environment:
      <<: *settings
      KVORUM_NODE_NUM: 4
      KVORUM_TLS_CERT: /secrets/node-4.crt
      KVORUM_TLS_KEY: /secrets/node-4.key
    ports:
      - "127.0.0.1:6382:6379"
      - "127.0.0.1:8004:8001"
      - "127.0.0.1:50054:50051"
    volumes:
      - node4:/data
      - secrets:/secrets:ro

  # It keeps no data and passes requests on to the nodes: clients need to know nobody else.
  gateway:
    <<: *node
    hostname: gateway
    environment:
      <<: *settings
      KVORUM_WEIGHT: 0
      KVORUM_TLS_CERT: /secrets/gateway.crt
      KVORUM_TLS_KEY: /secrets/gateway.key
    ports:
      - "127.0.0.1:6383:6379"
      - "127.0.0.1:8005:8001"
      - "127.0.0.1:50055:50051"
    volumes:
      # For the record of refusals, if one is kept.
      - gateway:/data
      - secrets:/secrets:ro

  prometheus:
    image: prom/prometheus:v3.5.0
    # It reads the certificate of the user `metrics`.
    depends_on:
      secrets:
        condition: service_completed_successfully
    restart: unless-stopped
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/compose/${KVORUM_TARGETS:-three-nodes}.json:/etc/prometheus/nodes.json:ro
      - ./deploy/prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - secrets:/secrets:ro
      - prometheus:/prometheus

  alertmanager:
    image: prom/alertmanager:v0.28.1
    restart: unless-stopped
    ports:
      - "127.0.0.1:9093:9093"
    volumes:
      - ./deploy/compose/alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager:/alertmanager

  # There is nobody to log in as: who reaches the port sees the dashboard and changes nothing.
  grafana:
    image: grafana/grafana:11.6.0
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/kvorum.json
    ports:
      - "127.0.0.1:3000:3000"
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/kvorum.json:/etc/grafana/dashboards/kvorum.json:ro
      - grafana:/var/lib/grafana

volumes:
  secrets:
  authority:
  node1:
  node2:
  node3:
  node4:
  gateway:
  prometheus:
  alertmanager:
  grafana:
