# Amazon EKS as infra/ makes it: a node in each zone, encrypted volumes, certificates of cert-manager,
# Traefik behind a load balancer, Prometheus.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../manifests/kv
  - storageclass-kv.yaml
  - service-kv-nlb.yaml
  - traefik-kv.yaml
  - networkpolicy-kv-eks.yaml
components:
  - ../../components/gateways
  - ../../components/cert-manager
  - ../../components/monitoring
# Where scripts/dockerupload.sh has put the image.
images:
  - name: kvorum
    newName: registry.example.org/kvorum
patches:
  - target: { kind: StatefulSet, name: kv }
    patch: |
      - op: add
        path: /spec/volumeClaimTemplates/0/spec/storageClassName
        value: kv
      - op: add
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - topologyKey: topology.kubernetes.io/zone
            maxSkew: 1
            whenUnsatisfiable: DoNotSchedule
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: kvorum
  # Traefik's pods have addresses of the VPC. Without this, all its clients would share one limit on failed logins.
  - target: { kind: ConfigMap, name: kv }
    patch: |
      - { op: add, path: /data/KVORUM_TRUSTED_PROXIES, value: 10.0.0.0/16 }
  # So has every other pod, which could then name any client address. These use the gateways for REST.
  - target: { kind: NetworkPolicy, name: kv-clients }
    patch: |
      - { op: replace, path: /spec/ingress/0/ports, value: [{ port: redis }, { port: grpc }] }
  - target: { kind: Deployment, name: kv-gateway }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: KVORUM_TRUSTED_PROXIES, value: "" }
  # Under these names Traefik and the load balancer lead to the nodes.
  - target: { group: cert-manager.io, kind: Certificate, name: kv-node-.* }
    patch: |
      - { op: add, path: /spec/dnsNames/-, value: grpc.kv.example.org }
      - { op: add, path: /spec/dnsNames/-, value: redis.kv.example.org }
