{{- /* `conclave cluster up` supplies these two values. A later `helm upgrade` without them reads them from here. */}}
{{- if eq .Values.seal.provider "file" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
data:
  domain-id: {{ include "conclave.domainId" . | quote }}
  ca.pem: {{ include "conclave.ca" . | toJson }}
{{- end }}
