apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  # Keeps the client's address, for policies and the audit log.
  externalTrafficPolicy: Local
  {{- end }}
  selector:
    {{- include "conclave.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
    {{- if .Values.sigv4 }}
    - {name: sigv4, port: 7443, targetPort: sigv4}
    {{- end }}
{{- range $name, $node := .Values.nodes }}
{{- $context := dict "root" $ "name" $name }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "conclave.nodeMetadata" $context | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has reached other nodes.
  publishNotReadyAddresses: true
  selector:
    {{- include "conclave.nodeSelector" $context | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
    - {name: peer, port: 7401, targetPort: peer}
{{- end }}
