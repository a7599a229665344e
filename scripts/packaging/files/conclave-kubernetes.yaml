# Conclave's KMS v2 provider as a static pod, for /etc/kubernetes/manifests. Replace the three YOUR_… values.
# The API server depends on this pod, so the pod uses no Secret, ConfigMap, service account or cluster DNS.
apiVersion: v1
kind: Pod
metadata:
  name: conclave-kubernetes
  namespace: kube-system
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  # The kubelet does not resolve the class of a static pod, and stops pods of lower priority first.
  priority: 2000001000
  automountServiceAccountToken: false
  containers:
    # There is no liveness probe, because a restart cannot repair an outage of Conclave.
    - name: provider
      image: conclave:0.6.0
      # No image is published, so the kubelet must not pull this name. Change both lines for your registry.
      imagePullPolicy: Never
      args:
        - agent
        - --kubernetes-socket=/run/conclave-kubernetes/kms.sock
        - --kubernetes-key=YOUR_KEY_ID
      env:
        - { name: CONCLAVE_ENDPOINTS, value: "YOUR_ENDPOINTS" }
        - { name: CONCLAVE_DOMAIN_ID, value: "YOUR_DOMAIN_ID" }
        - { name: CONCLAVE_CA_CERT, value: /etc/kubernetes/conclave/ca.pem }
        - { name: CONCLAVE_CLIENT_CERT, value: /etc/kubernetes/conclave/client.pem }
        - { name: CONCLAVE_CLIENT_KEY, value: /etc/kubernetes/conclave/client.key }
      resources:
        requests: { cpu: 50m, memory: 64Mi }
      securityContext:
        # After each boot, the kubelet creates the socket's folder for root.
        runAsUser: 0
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
        readOnlyRootFilesystem: true
        seccompProfile: { type: RuntimeDefault }
      volumeMounts:
        - { name: socket, mountPath: /run/conclave-kubernetes }
        # Writable, because the agent renews its certificate.
        - { name: certificates, mountPath: /etc/kubernetes/conclave }
  volumes:
    - name: socket
      hostPath: { path: /run/conclave-kubernetes, type: DirectoryOrCreate }
    - name: certificates
      hostPath: { path: /etc/kubernetes/conclave, type: Directory }
