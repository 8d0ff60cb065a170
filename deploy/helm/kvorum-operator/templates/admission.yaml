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
