{{- define "operator.rules.clusters" }}
  # Patch removes the finalizer of earlier releases.
  - apiGroups: [kvorum.io]
    resources: [kvorumclusters, kvorumkeyspaces]
    verbs: [get, list, watch, patch]
  - apiGroups: [kvorum.io]
    resources: [keyspacerebalances]
    verbs: [get, list, watch]
  - apiGroups: [kvorum.io]
    resources: [kvorumclusters/status, kvorumkeyspaces/status, keyspacerebalances/status]
    verbs: [patch]
  # Owner references need this where OwnerReferencesPermissionEnforcement is on.
  - apiGroups: [kvorum.io]
    resources: [kvorumclusters/finalizers]
    verbs: [update]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets, services]
    verbs: [get, create, patch, delete]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [get]
  - apiGroups: [apps]
    resources: [statefulsets, deployments]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
{{- end }}
{{- define "operator.rules.topology" }}
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
{{- end }}
{{- define "operator.rules.definitions" }}
  # No data is deleted for a resource that went with its CRD.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [kvorumclusters.kvorum.io, kvorumkeyspaces.kvorum.io]
    verbs: [get]
{{- end }}
{{- define "operator.rules.election" }}
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ .Release.Name }}]
    verbs: [get, update]
{{- end }}
{{- include "operator.exclusive" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
{{- range .Values.allNamespaces | ternary (list "") (include "operator.namespaces" . | fromJsonArray) }}
{{ include "operator.role" (dict "release" $.Release "name" "clusters" "namespace" . "rules" (include "operator.rules.clusters" $)) }}
{{- end }}
{{ include "operator.role" (dict "release" .Release "name" "topology" "rules" (include "operator.rules.topology" .)) }}
{{ include "operator.role" (dict "release" .Release "name" "definitions" "rules" (include "operator.rules.definitions" .)) }}
{{ include "operator.role" (dict "release" .Release "name" "election" "namespace" .Release.Namespace "rules" (include "operator.rules.election" .)) }}
