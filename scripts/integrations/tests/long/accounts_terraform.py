"""Terraform applies one module in two accounts, with equal aliases."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave, start_aws_agent, variables_of
from integrations.harness.processes import ok, refused, run
from integrations.tests.support.accounts import IDS

NEEDS = ["terraform"]
MODULE = """
variable "application" { type = string }

data "aws_caller_identity" "current" {}

locals {
  account = "arn:aws:iam::${data.aws_caller_identity.current.account_id}"
}

resource "aws_kms_key" "app" {
  enable_key_rotation = true
  tags                = { service = "app" }
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = { AWS = "${local.account}:root" }, Action = "kms:*", Resource = "*" }]
  })
}

resource "aws_kms_alias" "app" {
  name          = "alias/app"
  target_key_id = aws_kms_key.app.key_id
}

resource "aws_kms_grant" "app" {
  name              = "app"
  key_id            = aws_kms_key.app.key_id
  grantee_principal = "${local.account}:user/${var.application}"
  operations        = ["Encrypt", "Decrypt"]
}

output "arns" { value = { key = aws_kms_key.app.arn, alias = aws_kms_alias.app.arn } }
"""
ROOT = """
provider "aws" {
  region                  = "local"
  skip_region_validation  = true
  skip_metadata_api_check = true
}

module "app" {
  source      = "../module"
  application = "TEAM.app"
}

output "arns" { value = module.app.arns }
"""


def main() -> None:
    Cluster("--accounts a,b")
    Path("module").mkdir()
    Path("module/main.tf").write_text(MODULE)
    agents = {team: start_aws_agent(variables_of(f"{team}.ada"), port) for port, team in enumerate(IDS, start=7480)}

    def terraform(team: str, arguments: str) -> str:
        return run(f"terraform -chdir={team} {arguments}", agents[team])

    def apply(team: str) -> dict[str, str]:
        Path(team).mkdir()
        Path(team, "main.tf").write_text(ROOT.replace("TEAM", team))
        terraform(team, f"init -plugin-dir={Path('bin/terraform').resolve().parents[1]}/plugins")
        terraform(team, "apply -auto-approve")
        return json.loads(terraform(team, "output -json arns"))

    with ThreadPoolExecutor() as pool:
        arns = dict(zip(IDS, pool.map(apply, IDS), strict=True))
    for team, account in IDS.items():
        assert arns[team]["alias"] == f"arn:aws:kms:local:{account}:alias/app"
        assert arns[team]["key"].startswith(f"arn:aws:kms:local:{account}:key/")
        application = variables_of(f"{team}.app")
        assert conclave("key describe alias/app", application)["arn"] == arns[team]["key"]
        terraform(team, "plan -detailed-exitcode")
    ok("alias/app names another key in each account, and a second plan is empty in both")

    terraform("a", "destroy -auto-approve")
    refused("conclave key describe alias/app", "NotFoundException", variables_of("a.app"))
    terraform("b", "plan -detailed-exitcode")
    ok("a destroy in one account changes nothing in the other")
