# What reaches the machines, beside what EKS allows between them and its API.
resource "aws_security_group" "nodes" {
  name        = "${local.name}-nodes"
  description = "Ports of kvorum and Traefik"
  vpc_id      = aws_vpc.this.id
  tags        = { Name = "${local.name}-nodes" }
}

resource "aws_security_group" "balancer" {
  name        = "${local.name}-balancer"
  description = "The load balancer in front of Traefik"
  vpc_id      = aws_vpc.this.id
  tags        = { Name = "${local.name}-balancer" }
}

resource "aws_vpc_security_group_ingress_rule" "nodes" {
  for_each          = module.plan.ports
  security_group_id = aws_security_group.nodes.id
  description       = each.key
  ip_protocol       = each.value.protocol
  from_port         = each.value.port
  to_port           = each.value.port
  cidr_ipv4         = each.value.from == "vpc" ? local.cidr : null
  referenced_security_group_id = lookup({
    nodes    = aws_security_group.nodes.id
    balancer = aws_security_group.balancer.id
  }, each.value.from, null)
}

resource "aws_vpc_security_group_ingress_rule" "balancer" {
  for_each = {
    for pair in setproduct(keys(local.entrances), var.clients) : join(" from ", pair) => {
      port = local.entrances[pair[0]].port
      cidr = pair[1]
    }
  }
  security_group_id = aws_security_group.balancer.id
  description       = each.key
  ip_protocol       = "tcp"
  from_port         = each.value.port
  to_port           = each.value.port
  cidr_ipv4         = each.value.cidr
}

resource "aws_vpc_security_group_egress_rule" "balancer" {
  for_each                     = local.entrances
  security_group_id            = aws_security_group.balancer.id
  description                  = "${each.key} to Traefik"
  ip_protocol                  = "tcp"
  from_port                    = each.value.node_port
  to_port                      = each.value.node_port
  referenced_security_group_id = aws_security_group.nodes.id
}

# Encrypts the Secrets of Kubernetes, where the keys of the nodes of kvorum are.
resource "aws_kms_key" "secrets" {
  description         = "Secrets of ${local.name}"
  enable_key_rotation = true
}
