terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "home" {}
variable "away" {}

provider "aws" {
  region                  = var.home
  skip_metadata_api_check = true
}

provider "aws" {
  alias                   = "away"
  region                  = var.away
  skip_metadata_api_check = true
}
