resource "aws_eks_cluster" "this" {
  name                      = local.name
  version                   = var.kubernetes_version
  role_arn                  = aws_iam_role.this["cluster"].arn
  enabled_cluster_log_types = ["api", "audit", "authenticator", "controllerManager", "scheduler"]
  deletion_protection       = var.protected

  access_config {
    authentication_mode = "API"
    # Who makes the cluster may use it; others are added as access entries.
    bootstrap_cluster_creator_admin_permissions = true
  }

  encryption_config {
    resources = ["secrets"]
    provider {
      key_arn = aws_kms_key.secrets.arn
    }
  }

  vpc_config {
    subnet_ids              = [for subnet in aws_subnet.private : subnet.id]
    endpoint_private_access = true
    endpoint_public_access  = length(var.api_clients) > 0
    public_access_cidrs     = length(var.api_clients) > 0 ? var.api_clients : null
  }

  depends_on = [aws_iam_role_policy_attachment.this]
}

resource "aws_launch_template" "nodes" {
  name      = "${local.name}-nodes"
  user_data = base64encode(module.plan.user_data)
  vpc_security_group_ids = [
    aws_eks_cluster.this.vpc_config[0].cluster_security_group_id,
    aws_security_group.nodes.id,
  ]

  block_device_mappings {
    device_name = "/dev/xvda"
    ebs {
      volume_size = 40
      volume_type = "gp3"
      encrypted   = true
    }
  }

  # Pods do not get at the role of their machine.
  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  tag_specifications {
    resource_type = "instance"
    tags          = { Name = "${local.name}-node" }
  }
}

# A group for each zone: a volume stays in its zone, so Cluster Autoscaler must be able to ask for a
# machine just there.
resource "aws_eks_node_group" "this" {
  for_each        = aws_subnet.private
  cluster_name    = aws_eks_cluster.this.name
  node_group_name = "${local.name}-${each.key}"
  version         = aws_eks_cluster.this.version
  node_role_arn   = aws_iam_role.this["node"].arn
  subnet_ids      = [each.value.id]
  ami_type        = "AL2023_x86_64_STANDARD"
  instance_types  = [var.instance_type]

  scaling_config {
    min_size     = 1
    desired_size = 1
    max_size     = var.machines_per_zone
  }

  update_config {
    max_unavailable = 1
  }

  launch_template {
    id      = aws_launch_template.nodes.id
    version = aws_launch_template.nodes.latest_version
  }

  lifecycle {
    # It is Cluster Autoscaler that changes it.
    ignore_changes = [scaling_config[0].desired_size]
  }

  # A machine joins only if it can reach the EC2 API and the image registry through the NAT gateway.
  depends_on = [
    aws_iam_role_policy_attachment.this,
    aws_route_table_association.private,
    aws_route_table_association.public,
  ]
}

locals {
  addons = {
    vpc-cni = {
      # Without it the network policies of the manifests would be ignored.
      configuration = jsonencode({ enableNetworkPolicy = "true" })
    }
    kube-proxy             = {}
    coredns                = {}
    eks-pod-identity-agent = {}
    aws-ebs-csi-driver     = { service_account = "ebs-csi-controller-sa", role = "ebs-csi" }
    # Every HorizontalPodAutoscaler needs its metrics.
    metrics-server = {}
  }
}

# EKS never updates an add-on by itself. This is its default version for the cluster's Kubernetes.
data "aws_eks_addon_version" "this" {
  for_each           = local.addons
  addon_name         = each.key
  kubernetes_version = aws_eks_cluster.this.version
}

resource "aws_eks_addon" "this" {
  for_each             = local.addons
  cluster_name         = aws_eks_cluster.this.name
  addon_name           = each.key
  addon_version        = data.aws_eks_addon_version.this[each.key].version
  configuration_values = try(each.value.configuration, null)
  # A new cluster has some of them already, unmanaged.
  resolve_conflicts_on_create = "OVERWRITE"

  dynamic "pod_identity_association" {
    for_each = can(each.value.role) ? [each.value] : []
    content {
      service_account = pod_identity_association.value.service_account
      role_arn        = aws_iam_role.this[pod_identity_association.value.role].arn
    }
  }

  # An add-on stays DEGRADED until its pods are scheduled, and its creation times out. The machines join
  # with the unmanaged vpc-cni and kube-proxy of a new cluster.
  depends_on = [aws_eks_node_group.this]
}

# Cluster Autoscaler itself is installed with Helm, into kube-system.
resource "aws_eks_pod_identity_association" "autoscaler" {
  cluster_name    = aws_eks_cluster.this.name
  namespace       = "kube-system"
  service_account = "cluster-autoscaler"
  role_arn        = aws_iam_role.this["autoscaler"].arn
}
