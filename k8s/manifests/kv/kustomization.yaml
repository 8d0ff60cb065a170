# The cluster as it is everywhere; overlays/ says what a place adds. docs/operating/kubernetes.md has the commands.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kv
resources:
  - namespace.yaml
  - configmap-kv.yaml
  - service-kv.yaml
  - statefulset-kv.yaml
  - poddisruptionbudget-kv.yaml
  - networkpolicy-kv.yaml
