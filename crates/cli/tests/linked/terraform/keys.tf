resource "aws_kms_key" "primary" {
  multi_region            = true
  deletion_window_in_days = 7
}

resource "aws_kms_replica_key" "replica" {
  provider                = aws.away
  primary_key_arn         = aws_kms_key.primary.arn
  description             = "the replica"
  deletion_window_in_days = 7
  tags                    = { copy = "away" }
}

output "key_id" { value = aws_kms_key.primary.key_id }
