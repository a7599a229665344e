{{- range $name, $node := .Values.nodes }}
{{- $context := dict "root" $ "name" $name }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "conclave.nodeMetadata" $context | nindent 2 }}
data:
  conclave.toml: |
    {{- include "conclave.config" $context | nindent 4 }}
  maintenance.toml: |
    {{- include "conclave.maintenanceConfig" $context | nindent 4 }}
  ca.pem: {{ include "conclave.ca" $ | toJson }}
  {{- with $.Values.seal.ca }}
  seal-ca.pem: {{ toJson . }}
  {{- end }}
{{- end }}
