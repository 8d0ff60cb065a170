# The settings that all nodes share; docs/reference/configuration.md has every one. What differs between nodes
# stands in the StatefulSet. Nodes read it when they start.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kv
  labels:
    app.kubernetes.io/name: kvorum
data:
  KVORUM_CLUSTER: kvorum
  KVORUM_BIND: 0.0.0.0
  # The nodes that bootstrap the cluster. The StatefulSet has as many replicas.
  KVORUM_PEERS: 1=kv-1.kv-nodes:50051,2=kv-2.kv-nodes:50051,3=kv-3.kv-nodes:50051
  KVORUM_TOTAL_NODES: "3"
  # Fixed at bootstrap. Empty means unsharded; see docs/reference/guarantees.md.
  KVORUM_DEFAULT_PARTITIONS: ""
  # Not the volume itself, whose file system has a folder of its own there.
  KVORUM_DATA_DIR: /data/node
  KVORUM_LOG_FORMAT: json
  KVORUM_TLS_CA: /etc/kvorum/certificates/ca.crt
  KVORUM_AUTH: required
  KVORUM_USERS_FILE: /etc/kvorum/secrets/users.toml
  KVORUM_JWT_SECRET_FILE: /etc/kvorum/secrets/token.secret
  KVORUM_CLUSTER_SECRET_FILE: /etc/kvorum/secrets/cluster.secret
