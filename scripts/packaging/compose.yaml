# A throw-away cluster for an application's tests. Load the image of scripts/package, and run:
#
#   docker compose --file scripts/packaging/compose.yaml run --rm app
#   docker compose --file scripts/packaging/compose.yaml down
#
# All keys end with the container `kms`. Never put real data into it.
services:
  kms:
    image: conclave:0.6.0
    # No registry has this image.
    pull_policy: never
    command:
      - dev
      - --nodes=1
      - --domain-name=us-east-1
      - --agent=4566
      - --dummy-credentials
      - --dir=/tmp/kms
    # `dev` needs an empty directory at each start.
    tmpfs:
      - /tmp:mode=1777
    healthcheck:
      # The image has no shell. This file appears once the cluster serves, just before the agent's port opens.
      test: [CMD, conclave, pki, inspect, --in, /tmp/kms/pki/ca.pem]
      interval: 1s
      start_period: 2m

  # Put your application in the place of the AWS CLI.
  app:
    image: amazon/aws-cli
    command: [--endpoint-url, "http://127.0.0.1:4566", kms, create-key]
    # The agent listens only on loopback, so both containers use the same network namespace.
    network_mode: service:kms
    depends_on:
      kms:
        condition: service_healthy
    environment:
      AWS_ENDPOINT_URL_KMS: http://127.0.0.1:4566
      AWS_ENDPOINT_URL_STS: http://127.0.0.1:4566
      # Docker can pass a proxy into every container, and that proxy would get the plaintexts.
      no_proxy: 127.0.0.1,localhost
      NO_PROXY: 127.0.0.1,localhost
      AWS_REGION: us-east-1
      AWS_ACCESS_KEY_ID: test
      AWS_SECRET_ACCESS_KEY: test
      AWS_EC2_METADATA_DISABLED: "true"
