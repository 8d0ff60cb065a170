# What checkov looks for in k8s/ and infra/, and what is left out for a reason.
quiet: true
compact: true
skip-download: true
framework: [kubernetes, terraform, cloudformation]
skip-check:
  # A limit of CPU time would stop a node in the middle of a turn, and its leases with it.
  - CKV_K8S_11
  # minikube takes the image that was just built; other places have a version.
  - CKV_K8S_14
  # An image that was put on the machine by hand is in no registry to ask.
  - CKV_K8S_15
  # The digest is that of your registry: put it into your overlay.
  - CKV_K8S_43
  # Logs of all connections cost more than the rest of a small cluster; a place that must have them adds them.
  - CKV2_AWS_11
  - CKV_AWS_91
  # Kubernetes replaces machines that are not well; a machine without Traefik is well.
  - CKV2_AWS_15
  # Without a policy the account decides who uses the key, by its roles.
  - CKV2_AWS_64
  # `dev` is there to be deleted.
  - CKV_AWS_150
  # What Cluster Autoscaler changes is limited by a condition, and what it only reads is not.
  - CKV_AWS_355
