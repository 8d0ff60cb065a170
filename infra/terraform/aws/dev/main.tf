# To try kvorum on AWS: small machines, one way out, and gone with `terraform destroy`.
module "cluster" {
  source = "../modules/cluster"

  environment          = "dev"
  zones                = ["eu-central-1a", "eu-central-1b", "eu-central-1c"]
  instance_type        = "t3.large"
  machines_per_zone    = 1
  nat_gateway_per_zone = false
  api_clients          = var.api_clients
  clients              = var.clients
  protected            = false
}
