# One small machine: all nodes on it, and the image as scripts/docker.sh builds it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../manifests/kv
  - ingress-kv.yaml
images:
  - name: kvorum
    newTag: latest
patches:
  - target: { kind: StatefulSet, name: kv }
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value:
          requests: { cpu: 100m, memory: 512Mi }
          limits: { memory: 512Mi }
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 4Gi
