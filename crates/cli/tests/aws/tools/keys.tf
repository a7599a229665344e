# Keys of every kind that the provider knows, with aliases, grants and policies. `round = 2` changes everything that can change.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.46" }
  }
}

variable "round" { type = number }
variable "prefix" { type = string }

data "aws_caller_identity" "current" {}

locals {
  account = "arn:aws:iam::${data.aws_caller_identity.current.account_id}"
  kinds = {
    symmetric = ["SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT", "Encrypt"]
    rsa       = ["RSA_2048", "ENCRYPT_DECRYPT", "Decrypt"]
    rsa-sign  = ["RSA_2048", "SIGN_VERIFY", "Sign"]
    ecdsa     = ["ECC_NIST_P256", "SIGN_VERIFY", "Verify"]
    secp256k1 = ["ECC_SECG_P256K1", "SIGN_VERIFY", "Sign"]
    ecdh      = ["ECC_NIST_P384", "KEY_AGREEMENT", "DeriveSharedSecret"]
    hmac      = ["HMAC_256", "GENERATE_VERIFY_MAC", "GenerateMac"]
  }
}

resource "aws_kms_key" "kind" {
  for_each                 = local.kinds
  customer_master_key_spec = each.value[0]
  key_usage                = each.value[1]
  description              = "${var.prefix} ${var.round}"
  deletion_window_in_days  = 7
  enable_key_rotation      = each.key == "symmetric" && var.round == 2
  tags                     = { "round-${var.round}" = "" }
}

resource "aws_kms_key" "multi_region" {
  description  = "${var.prefix} ${var.round}"
  multi_region = true
  is_enabled   = var.round == 1
}

resource "aws_kms_external_key" "imported" {
  description         = "${var.prefix} ${var.round}"
  key_material_base64 = base64encode("0123456789abcdef0123456789abcdef")
  enabled             = true
}

resource "aws_kms_alias" "moving" {
  name          = "alias/${var.prefix}"
  target_key_id = aws_kms_key.kind[var.round == 1 ? "ecdsa" : "secp256k1"].key_id
}

resource "aws_kms_grant" "kind" {
  for_each          = local.kinds
  name              = "${var.prefix}-${var.round}"
  key_id            = aws_kms_key.kind[each.key].key_id
  grantee_principal = "${local.account}:user/key-user"
  operations        = [each.value[2], "DescribeKey"]
}

resource "aws_kms_key_policy" "symmetric" {
  key_id = aws_kms_key.kind["symmetric"].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid       = "Round${var.round}"
      Effect    = "Allow"
      Principal = { AWS = "${local.account}:root" }
      Action    = "kms:*"
      Resource  = "*"
    }]
  })
}
