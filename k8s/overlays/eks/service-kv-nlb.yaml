# Redis and gRPC for programs in the VPC that are not in the cluster. EKS makes this load balancer; TLS
# goes through it to the nodes.
apiVersion: v1
kind: Service
metadata:
  name: kv-nlb
  namespace: kv
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-type: nlb
    service.beta.kubernetes.io/aws-load-balancer-internal: "true"
    service.beta.kubernetes.io/aws-load-balancer-cross-zone-load-balancing-enabled: "true"
spec:
  type: LoadBalancer
  # Without this, EKS opens the ports of the machines to every address.
  loadBalancerSourceRanges: [10.0.0.0/16]
  selector:
    app.kubernetes.io/name: kvorum
  ports:
    - name: redis
      port: 6379
      targetPort: redis
    - name: grpc
      port: 50051
      targetPort: grpc
