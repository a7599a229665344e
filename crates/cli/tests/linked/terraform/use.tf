# Encrypts in each domain that `ciphertexts` names, and decrypts that domain's list there.

variable "key_id" {}
variable "plaintext" {}
variable "context" { type = map(string) }
variable "ciphertexts" { type = map(list(string)) }

data "aws_kms_ciphertext" "home" {
  provider  = aws
  count     = contains(keys(var.ciphertexts), var.home) ? 1 : 0
  key_id    = var.key_id
  plaintext = var.plaintext
  context   = var.context
}

data "aws_kms_secrets" "home" {
  provider = aws
  count    = length(data.aws_kms_ciphertext.home)
  dynamic "secret" {
    for_each = var.ciphertexts[var.home]
    content {
      name    = secret.key
      payload = secret.value
      context = var.context
    }
  }
}

data "aws_kms_ciphertext" "away" {
  provider  = aws.away
  count     = contains(keys(var.ciphertexts), var.away) ? 1 : 0
  key_id    = var.key_id
  plaintext = var.plaintext
  context   = var.context
}

data "aws_kms_secrets" "away" {
  provider = aws.away
  count    = length(data.aws_kms_ciphertext.away)
  dynamic "secret" {
    for_each = var.ciphertexts[var.away]
    content {
      name    = secret.key
      payload = secret.value
      context = var.context
    }
  }
}

output "results" {
  sensitive = true
  value = {
    (var.home) = [one(data.aws_kms_ciphertext.home[*].ciphertext_blob), one(data.aws_kms_secrets.home[*].plaintext)]
    (var.away) = [one(data.aws_kms_ciphertext.away[*].ciphertext_blob), one(data.aws_kms_secrets.away[*].plaintext)]
  }
}
