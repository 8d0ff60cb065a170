apiVersion: v2
name: kvorum-operator
description: Runs kvorum clusters on Kubernetes.
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
