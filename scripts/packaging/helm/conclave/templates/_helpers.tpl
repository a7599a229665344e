{{/* The labels that select all pods of the release. */}}
{{- define "conclave.selector" -}}
app.kubernetes.io/name: conclave
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "conclave.labels" -}}
{{ include "conclave.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/*
An entry of the ConfigMap in identity.yaml, as the installed release has it. Takes `root` and `key`.
`helm template` asks no cluster, and so finds nothing.
*/}}
{{- define "conclave.installed" -}}
{{- if eq .root.Values.seal.provider "file" }}
{{- dig "data" .key "" (lookup "v1" "ConfigMap" .root.Release.Namespace .root.Release.Name) }}
{{- end }}
{{- end }}

{{- define "conclave.domainId" -}}
{{ .Values.domainId | default (include "conclave.installed" (dict "root" . "key" "domain-id")) }}
{{- end }}

{{- define "conclave.ca" -}}
{{ .Values.tls.ca | default (include "conclave.installed" (dict "root" . "key" "ca.pem")) }}
{{- end }}

{{/* The next templates take a dictionary: the chart's context as `root`, and a node's name as `name`. */}}

{{/* The name of a node's objects. */}}
{{- define "conclave.nodeName" -}}
{{ .root.Release.Name }}-{{ .name }}
{{- end }}

{{/* The DNS name of a node. The members record the name, so it must never change. */}}
{{- define "conclave.nodeHost" -}}
{{ include "conclave.nodeName" . }}.{{ .root.Release.Namespace }}.svc
{{- end }}

{{- define "conclave.nodeSelector" -}}
{{ include "conclave.selector" .root }}
app.kubernetes.io/component: {{ .name | quote }}
{{- end }}

{{- define "conclave.nodeMetadata" -}}
name: {{ include "conclave.nodeName" . }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "conclave.labels" .root | nindent 2 }}
  app.kubernetes.io/component: {{ .name | quote }}
{{- end }}
