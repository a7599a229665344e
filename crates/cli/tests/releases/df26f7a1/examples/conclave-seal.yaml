# A sealing domain, certificates from cert-manager, and every optional value.
image:
  repository: registry.example.test/conclave
  tag: "0.1.0"
  digest: sha256:0000000000000000000000000000000000000000000000000000000000000000
  pullPolicy: Always
  pullSecrets: [registry]
domainId: 5b1fa2c7d0e94386a1b2c3d4e5f60718
nodes:
  n1:
    zone: eu-west-1a
    keyArn: arn:aws:kms:root:123456789012:key/65f306a7-4500-461a-8b08-79658aa36d01
    serviceAccountAnnotations: {team: security}
    maintenance: true
    dataFolder: recovered
  n2:
    zone: eu-west-1b
    keyArn: arn:aws:kms:root:123456789012:key/65f306a7-4500-461a-8b08-79658aa36d02
    extraConfig: |
      # Only this node.
      [log]
      level = "debug"
  n3:
    zone: eu-west-1c
    keyArn: arn:aws:kms:root:123456789012:key/65f306a7-4500-461a-8b08-79658aa36d03
seal:
  provider: conclave
  ca: &ca |
    -----BEGIN CERTIFICATE-----
    ZXhhbXBsZQ==
    -----END CERTIFICATE-----
  conclave:
    endpoints: ["https://r1.example.test:7400", "https://r2.example.test:7400"]
    domainId: 9c2e61d04b7f8a35c1e0d9427f6b3a58
tls:
  ca: *ca
  certManager:
    enabled: true
    cluster: example
    region: eu
    issuerRef: {name: company, kind: ClusterIssuer, group: cert-manager.io}
    duration: 720h
    extraHosts: [localhost, kms.example.test]
zoneLabel: topology.kubernetes.io/zone
oneNodePerMachine: true
nodeSelector: {pool: kms}
tolerations: [{key: kms, operator: Exists}]
priorityClassName: critical
podAnnotations: {team: security}
userId: 1000000000
resources:
  requests: {cpu: "2", memory: 2Gi}
  limits: {memory: 4Gi}
storage: {className: fast, size: 100Gi}
startSecondsMax: 600
service:
  type: LoadBalancer
  annotations: {team: security}
proxyProtocolFrom: [192.0.2.0/24]
sigv4: true
metrics: true
networkPolicy:
  enabled: true
  clients: [{ipBlock: {cidr: 192.0.2.0/24}}]
  monitoring: [{namespaceSelector: {matchLabels: {name: monitoring}}}]
extraConfig: |
  [backup]
  to = "/var/backups/conclave"
extraEnv: [{name: TZ, value: UTC}]
extraVolumes: [{name: backups, emptyDir: {}}]
extraVolumeMounts: [{name: backups, mountPath: /var/backups/conclave}]
