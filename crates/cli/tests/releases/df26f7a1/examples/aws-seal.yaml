# A trial with keys in AWS KMS, and few values besides the required ones.
image:
  repository: registry.example.test/conclave
nodes:
  n1:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789001
    roleArn: arn:aws:iam::111122223333:role/conclave-n1
  n2:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789002
  n3:
    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-123456789003
seal:
  provider: aws
  aws:
    endpoint: https://kms.example.test
    stsEndpoint: https://sts.example.test
tls:
  ca: |
    -----BEGIN CERTIFICATE-----
    ZXhhbXBsZQ==
    -----END CERTIFICATE-----
zoneLabel: ""
oneNodePerMachine: false
userId: null
networkPolicy:
  enabled: false
