# docs/guides/kubernetes.md has a complete example. No value is a secret.

image:
  # Required: your registry's copy of the image from scripts/package.
  repository: ""
  # Default: the appVersion of the chart.
  tag: ""
  # "sha256:…". Takes the place of the tag.
  digest: ""
  # The processors that the image supports. Pods run only on such machines; an empty list allows all.
  architectures: [amd64, arm64]
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The domain id that `conclave operator init` prints. Set it right after `init`: without it, no restarted node opens.
# Under seal.provider file, `conclave cluster up` sets this value and tls.ca, and `helm upgrade` keeps both.
domainId: ""

# Only `conclave cluster up --helm` reads these names. They cannot change later.
up:
  release: conclave
  namespace: kms
  # The service account `app` of this namespace may use the key alias/app.
  appNamespace: default

# At least three nodes, by name. The node NAME reads its certificate from the Secret RELEASE-NAME-tls, and its
# key or credentials for the seal from the Secret RELEASE-NAME-seal. The chart never creates or deletes a Secret.
nodes: {}
#  n1:
#    # The value of the label `zoneLabel` on the machines for this node.
#    zone: eu-west-1a
#    # Under another KMS: the key that seals this node, and no other node.
#    keyArn: arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab
#    # With seal.provider aws: the IAM role of the service account RELEASE-n1. The node then needs no Secret for the seal.
#    roleArn: arn:aws:iam::111122223333:role/conclave-n1
#    serviceAccountAnnotations: {}
#    # Further sections of this node's conclave.toml, such as [seal.previous_kms].
#    extraConfig: ""
#    # Run the pod without its node, so that `kubectl exec` can restore, recover or promote.
#    maintenance: false
#    # The data directory, as a folder of the node's volume. A recovery needs a new folder.
#    dataFolder: data

seal:
  # "file": each node's Secret has the entry seal.key, a line with 32 random bytes in base64.
  # "conclave": another Conclave domain. "aws": AWS KMS, or a service with its API.
  provider: conclave
  # The CA of the KMS, as PEM text. Required for "conclave". For "aws", the default is the CAs of the image.
  ca: ""
  # Each node's Secret has a client certificate of the sealing domain, as tls.crt and tls.key.
  conclave:
    endpoints: []
    domainId: ""
  # For a node without roleArn, the Secret has the key `credentials`, in the format of ~/.aws/credentials.
  aws:
    # Default for both: the public address in the region of the key.
    endpoint: ""
    stsEndpoint: ""

tls:
  # Required: the CA of the nodes and clients, as PEM text, or two CAs during a change of the CA.
  ca: ""
  # Without cert-manager, you create each node's Secret, with tls.crt and tls.key.
  certManager:
    enabled: false
    # The cluster's name in the certificates: spiffe://CLUSTER/node/NAME.
    cluster: ""
    # The region of the nodes, if the domain has allowed regions.
    region: ""
    issuerRef:
      name: ""
      kind: Issuer
      group: cert-manager.io
    duration: 2160h
    # Further DNS names that clients dial. `kubectl port-forward` needs localhost.
    extraHosts: [localhost]

# The label with the zone of a machine. If it is empty, the nodes need no zone, and the chart accepts any layout.
zoneLabel: topology.kubernetes.io/zone
# Turn this off only for a trial.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# The user and the group of the processes. Set null where the platform assigns them, as OpenShift does.
userId: 65532

resources:
  requests:
    cpu: 500m
    memory: 512Mi

# Kubernetes refuses a later change of className and size. To grow a volume, edit its PersistentVolumeClaim.
storage:
  # A class of block devices with the binding mode WaitForFirstConsumer. Default: the default class.
  className: ""
  size: 20Gi
  # The size to which you have grown all volumes. Only audit.localGib depends on it.
  grownTo: ""

backup:
  # "s3://BUCKET/PREFIX", or a directory on a ReadWriteMany volume in extraVolumeMounts. The pods get the AWS_*
  # variables in the Secret RELEASE-s3, if it exists, and find its entries as files in /run/secrets/s3.
  to: ""

# Without an archive, the audit log grows until the volumes are full; see docs/guides/audit-archive.md.
audit:
  # A location like backup.to. Needs scheduled backups at another location.
  archiveTo: ""
  # The window of recent entries on each node, at least 0.01. A volume must hold twice as much, plus 2 GiB.
  # Default: 40% of the volume if that fits, and at most 50. That is 8 for 20Gi.
  localGib: null

# The time that a process may take to answer its first probe. A sealed node answers, and may wait without a limit.
startSecondsMax: 3600

# Listen on IPv6 as well as IPv4. Required if the first address of a pod is IPv6, or no probe passes.
ipv6: false

# The Service RELEASE, which leads to the ready nodes.
service:
  type: ClusterIP
  annotations: {}
# The addresses of balancers that send the PROXY protocol; see docs/guides/load-balancer.md. List no address of a pod.
proxyProtocolFrom: []

# The AWS API for pods with a token and clients with an access key, on port 7443.
sigv4: false
# GET /metrics on port 7402, without TLS or authentication.
metrics: false

# Only the nodes reach port 7401. The two lists have the form of a NetworkPolicy's `from`.
networkPolicy:
  enabled: true
  # Who reaches the ports 7400 and 7443. Empty: everybody.
  clients: []
  # Who reaches port 7402, besides the kubelet. Empty: nobody.
  monitoring: []

# Further sections of every node's conclave.toml, such as [limits], [[audit.syslog]] or [key_stores.NAME].
extraConfig: ""
# Every pod gets these, so never use them for the credentials of the seal.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
