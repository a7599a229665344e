apiVersion: v2
name: conclave
description: A replicated key management service with the API of AWS KMS
type: application
version: 0.6.0
appVersion: 0.6.0
# The image has no `sleep`, so the pods need the sleep action of Kubernetes 1.30.
kubeVersion: ">=1.30.0-0"
