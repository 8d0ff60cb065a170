# For data that somebody needs: each zone works without the others, and nothing is deleted by accident.
module "cluster" {
  source = "../modules/cluster"

  environment          = "prod"
  zones                = ["eu-central-1a", "eu-central-1b", "eu-central-1c"]
  instance_type        = "m7i.large"
  machines_per_zone    = 3
  nat_gateway_per_zone = true
  api_clients          = var.api_clients
  clients              = var.clients
  protected            = true
}
