# Written by `conclave cluster up`: an application that logs in, encrypts and decrypts.
# For your own pods, copy serviceAccountName, envFrom, and the volume `conclave`.
apiVersion: v1
kind: ServiceAccount
metadata: {name: app, namespace: "$NAMESPACE"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: conclave-ca, namespace: "$NAMESPACE"}
data:
  ca.pem: "$CA"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: conclave-env, namespace: "$NAMESPACE"}
data:
  # For AWS SDKs. An old SDK ignores the endpoints and calls AWS, so set them in its code.
  AWS_ENDPOINT_URL_KMS: "$ENDPOINT"
  AWS_ENDPOINT_URL_STS: "$ENDPOINT"
  AWS_ROLE_ARN: "arn:aws:iam::$ACCOUNT:role/app"
  AWS_WEB_IDENTITY_TOKEN_FILE: /run/conclave/token
  AWS_CA_BUNDLE: /run/conclave/ca.pem
  NODE_EXTRA_CA_CERTS: /run/conclave/ca.pem
  AWS_REGION: "$REGION"
  AWS_DEFAULT_REGION: "$REGION"
  # For the command `conclave`.
  CONCLAVE_ENDPOINTS: "$ENDPOINT"
  CONCLAVE_CA_CERT: /run/conclave/ca.pem
  CONCLAVE_DOMAIN_ID: "$DOMAIN_ID"
---
apiVersion: v1
kind: Pod
metadata:
  name: app
  namespace: "$NAMESPACE"
  annotations: {text: "Hello, Conclave.\n"}
spec:
  serviceAccountName: app
  restartPolicy: OnFailure
  imagePullSecrets: $PULL_SECRETS
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  initContainers:
    - &step
      name: login
      args: [login, --role, app, --token-file, /run/conclave/token, --out, /tmp/session]
      image: "$IMAGE"
      envFrom: [{configMapRef: {name: conclave-env}}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: conclave, mountPath: /run/conclave}
        - {name: tmp, mountPath: /tmp}
        - {name: data, mountPath: /data}
    - <<: *step
      name: encrypt
      args: [encrypt, alias/app, --in, /run/conclave/text, --out, /data/text.enc, --session-file, /tmp/session]
  containers:
    - <<: *step
      name: decrypt
      args: [decrypt, --in, /data/text.enc, --session-file, /tmp/session]
  volumes:
    - name: conclave
      projected:
        sources:
          - serviceAccountToken: {audience: "$AUDIENCE", path: token}
          - configMap: {name: conclave-ca}
          - downwardAPI: {items: [{path: text, fieldRef: {fieldPath: "metadata.annotations['text']"}}]}
    - {name: tmp, emptyDir: {medium: Memory}}
    - {name: data, emptyDir: {}}
