{{- $name := printf "%s.%s.retain.kvorum.io" .Release.Name .Release.Namespace }}
# After a change from Delete to Retain, the deletion of the data stays on record until the operator has seen the change.
# That outlasts an uninstallation, so this policy does too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [kvorum.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [kvorumclusters, kvorumkeyspaces]
  validations:
    - expression: >-
        oldObject.spec.deletionPolicy == 'Delete'
        || !oldObject.?status.?conditions.orValue([]).exists(condition, condition.type == 'DeletesData')
        || namespaceObject.status.phase == 'Terminating'
      reason: Forbidden
      message: >-
        the operator has not applied deletionPolicy Retain yet, so this would delete the data;
        make sure that it runs, and try again when the condition DeletesData is gone
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
---
{{- $name = printf "%s.%s.volumes.kvorum.io" .Release.Name .Release.Namespace }}
# A deleted claim lasts only as long as its pod, so any restart of that pod would destroy the volume, even if it holds the last copy.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/component: node
      matchExpressions:
        - { key: kvorum.io/cluster, operator: Exists }
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [persistentvolumeclaims]
  validations:
    - expression: >-
        oldObject.?status.?phase.orValue('') != 'Bound'
        || oldObject.metadata.?annotations[?'kvorum.io/allow-deletion'].orValue('') == 'true'
        || namespaceObject.status.phase == 'Terminating'
      reason: Forbidden
      message: >-
        this claim may hold the last copy of some data; annotate it with kvorum.io/replace=true, and the operator
        replaces it when that is safe, or with kvorum.io/allow-deletion=true to delete it without any check
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
