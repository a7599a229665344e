# Pods with IPv6 addresses, behind a load balancer that speaks the PROXY protocol.
image:
  repository: registry.example.test/conclave
  tag: "0.4.0"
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
ipv6: true
service:
  type: LoadBalancer
proxyProtocolFrom: ["2001:db8::/64"]
networkPolicy:
  clients: [{ipBlock: {cidr: "2001:db8::/64"}}]
