{{/* A node's conclave.toml. Takes `root` and `name`. */}}
{{- define "conclave.config" -}}
{{- $values := .root.Values }}
{{- $node := get $values.nodes .name -}}
data_dir = "/var/lib/conclave/{{ $node.dataFolder | default "data" }}"
{{- with include "conclave.domainId" .root }}
domain_id = {{ quote . }}
{{- end }}
{{- with $node.zone }}
zone = {{ quote . }}
{{- end }}
{{- with $values.proxyProtocolFrom }}
proxy_protocol_from = {{ toJson . }}
{{- end }}

{{ include "conclave.listeners" (dict "root" .root "name" .name "address" (include "conclave.anyAddress" .root)) }}
{{- if $values.sigv4 }}

[sigv4]
listen = "{{ include "conclave.anyAddress" .root }}:7443"
{{- end }}

[seal]
{{- if eq $values.seal.provider "file" }}
type = "file"

[seal.file]
key_file = "/run/secrets/seal/seal.key"
{{- else }}
{{ include "conclave.kmsSeal" . }}
{{- end }}
{{- include "conclave.furtherSections" . }}
{{- end }}

{{/* The rest of [seal] under another KMS. Takes `root` and `name`. */}}
{{- define "conclave.kmsSeal" -}}
{{- $values := .root.Values }}
{{- $node := get $values.nodes .name -}}
type = "kms"

[seal.kms]
provider = {{ quote $values.seal.provider }}
key_arn = {{ quote $node.keyArn }}
{{- if $values.seal.ca }}
ca = "seal-ca.pem"
{{- end }}
{{- if eq $values.seal.provider "conclave" }}
endpoints = {{ toRawJson $values.seal.conclave.endpoints }}
domain_id = {{ quote $values.seal.conclave.domainId }}
cert = "/run/secrets/seal/tls.crt"
key = "/run/secrets/seal/tls.key"
{{- else }}
{{- with $values.seal.aws.endpoint }}
endpoint = {{ quote . }}
{{- end }}
{{- if $node.roleArn }}
credentials = { source = "web-identity", role_arn = {{ quote $node.roleArn }}, token_file = "/run/secrets/seal/token"
{{- with $values.seal.aws.stsEndpoint }}, endpoint = {{ quote . }}{{ end }} }
{{- else }}
credentials = { source = "file", path = "/run/secrets/seal/credentials" }
{{- end }}
{{- end }}
{{- end }}

{{/*
The configuration of a pod in maintenance. The image has no program that only waits, so the pod runs an empty node
that leaves the volume alone, and that no other pod can reach.
*/}}
{{- define "conclave.maintenanceConfig" -}}
data_dir = "/tmp/maintenance/data"
cache_dir = "/tmp/maintenance/cache"
start_code_file = "/tmp/maintenance/start-code"

{{ include "conclave.listeners" (dict "root" .root "name" .name "address" "127.0.0.1") }}
{{- end }}

{{/* All addresses of a pod. [::] includes IPv4, but a kernel without IPv6 refuses it. */}}
{{- define "conclave.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{- define "conclave.listeners" -}}
[api]
listen = "{{ .address }}:7400"
advertise = "{{ include "conclave.nodeHost" . }}:7400"

[peer]
listen = "{{ .address }}:7401"
advertise = "{{ include "conclave.nodeHost" . }}:7401"

[probe]
listen = "{{ include "conclave.anyAddress" .root }}:7402"
allow_remote = true
metrics = {{ .root.Values.metrics | default false }}

[tls]
ca = "ca.pem"
cert = "/run/secrets/tls/tls.crt"
key = "/run/secrets/tls/tls.key"
{{- end }}
