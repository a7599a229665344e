{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "conclave.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "conclave.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7400}, {port: 7401}]
      from:
        - podSelector:
            matchLabels:
              {{- include "conclave.selector" . | nindent 14 }}
    - ports: [{port: 7400}{{ if .Values.sigv4 }}, {port: 7443}{{ end }}]
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{port: 7402}]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
