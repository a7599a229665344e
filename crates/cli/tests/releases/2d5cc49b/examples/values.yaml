# Pods on arm64 with an audit archive in a bucket, after their volumes have grown.
image:
  repository: registry.example.test/conclave
  tag: "0.5.0"
  architectures: [arm64]
nodes:
  n1:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789001
  n2:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789002
  n3:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789003
seal:
  provider: aws
  aws:
    endpoint: https://kms.example.test
tls:
  ca: |
    -----BEGIN CERTIFICATE-----
    ZXhhbXBsZQ==
    -----END CERTIFICATE-----
storage:
  size: 20Gi
  grownTo: 40Gi
audit:
  archiveTo: s3://example-audit/conclave
  localGib: 12.5
extraConfig: |
  [backup]
  to = "s3://example-backups/conclave"
extraEnv:
  - {name: AWS_REGION, value: eu-west-1}
