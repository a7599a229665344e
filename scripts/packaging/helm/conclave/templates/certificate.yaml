{{- $settings := .Values.tls.certManager }}
{{- if $settings.enabled }}
{{- range $name, $node := .Values.nodes }}
{{- $context := dict "root" $ "name" $name }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "conclave.nodeMetadata" $context | nindent 2 }}
spec:
  secretName: {{ include "conclave.nodeName" $context }}-tls
  issuerRef:
    {{- toYaml $settings.issuerRef | nindent 4 }}
  duration: {{ $settings.duration }}
  commonName: {{ quote $name }}
  {{- with $settings.region }}
  subject:
    provinces: [{{ quote . }}]
  {{- end }}
  uris:
    - spiffe://{{ $settings.cluster }}/node/{{ $name }}
  dnsNames:
    - {{ include "conclave.nodeHost" $context }}
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
    {{- range $settings.extraHosts }}
    - {{ quote . }}
    {{- end }}
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Always
{{- end }}
{{- end }}
