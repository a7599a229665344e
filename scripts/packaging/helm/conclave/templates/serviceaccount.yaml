{{- /* A service account has no rights in Kubernetes. It gives the node an identity of its own for an IAM role. */}}
{{- range $name, $node := .Values.nodes }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "conclave.nodeMetadata" (dict "root" $ "name" $name) | nindent 2 }}
  {{- with $node.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
