# A cluster, a keyspace and an autoscaler for the operator; see docs/operating/operator.md.
apiVersion: kvorum.io/v1alpha1
kind: KvorumCluster
metadata:
  name: kv
spec:
  image: kvorum:0.2.0
  storage:
    size: 20Gi
    # Needed where there is no default StorageClass, as on EKS.
    # storageClassName: kv
  resources:
    requests: { cpu: 1, memory: 2Gi }
    limits: { memory: 2Gi }
  # Sharded, so that new nodes take load.
  partitions: 16
  # networkPolicy:
  #   clients:
  #     - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } }
  # backup:
  #   schedule: "0 3 * * *"
  #   s3: { url: "s3://backups/kv", secretName: kv-s3 }
  #   keep: 7
---
apiVersion: kvorum.io/v1alpha1
kind: KvorumKeyspace
metadata:
  name: sessions
spec:
  cluster: kv
  mode: eventual
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: kv
spec:
  scaleTargetRef: { apiVersion: kvorum.io/v1alpha1, kind: KvorumCluster, name: kv }
  minReplicas: 3
  maxReplicas: 9
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 70 }
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 300
      policies: [{ type: Pods, value: 2, periodSeconds: 600 }]
    scaleDown:
      stabilizationWindowSeconds: 1800
      policies: [{ type: Pods, value: 1, periodSeconds: 1800 }]
