{{- /* The rules that values.schema.json cannot state, or cannot explain. Renders nothing. */}}
{{- $seal := .Values.seal }}
{{- if not (contains "-----BEGIN CERTIFICATE-----" (include "conclave.ca" .)) }}
  {{- fail "tls.ca has no PEM certificate; give --set-file tls.ca=FILE, or install with `conclave cluster up --helm`" }}
{{- end }}
{{- if and (or $seal.ca (eq $seal.provider "conclave")) (not (contains "-----BEGIN CERTIFICATE-----" $seal.ca)) }}
  {{- fail "seal.ca has no PEM certificate; give --set-file seal.ca=FILE" }}
{{- end }}
{{- if contains "PRIVATE KEY" (cat .Values.tls.ca $seal.ca) }}
  {{- fail "tls.ca or seal.ca has a private key, which would be stored in a ConfigMap; give only certificates" }}
{{- end }}
{{- if contains "conclave-operator-share-" (toJson .Values) }}
  {{- fail "the values have an operator share; never store a share in Kubernetes" }}
{{- end }}
{{- if eq $seal.provider "conclave" }}
  {{- if not (and $seal.conclave.endpoints $seal.conclave.domainId) }}
    {{- fail "seal.provider conclave needs seal.conclave.endpoints and seal.conclave.domainId" }}
  {{- end }}
  {{- if eq $seal.conclave.domainId .Values.domainId }}
    {{- fail "domainId is the id of the sealing domain; give the id that `conclave operator init` printed for this cluster" }}
  {{- end }}
{{- end }}
{{- with .Values.tls.certManager }}
  {{- if and .enabled (not (and .cluster .issuerRef.name)) }}
    {{- fail "tls.certManager needs cluster and issuerRef.name" }}
  {{- end }}
{{- end }}

{{- $audit := .Values.audit | default dict }}
{{- if and $audit.localGib (not $audit.archiveTo) }}
  {{- fail "audit.localGib needs audit.archiveTo" }}
{{- end }}
{{- range $value, $location := dict "audit.archiveTo" $audit.archiveTo "backup.to" (.Values.backup | default dict).to }}
  {{- if hasPrefix "/" ($location | default "") }}
    {{- $isMounted := false }}
    {{- range $.Values.extraVolumeMounts }}
      {{- if and (not .readOnly) (hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (clean $location))) }}
        {{- $isMounted = true }}
      {{- end }}
    {{- end }}
    {{- if not $isMounted }}
      {{- fail (printf "%s is on no writable volume of extraVolumeMounts; mount one that all pods share, or give an s3:// location" $value) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $owners := dict }}
{{- $zones := dict }}
{{- range $name, $node := .Values.nodes }}
  {{- /* Kubernetes appends 11 characters to the name of a StatefulSet, for a label of at most 63. */}}
  {{- if gt (len (include "conclave.nodeName" (dict "root" $ "name" $name))) 52 }}
    {{- fail (printf "%s-%s has more than 52 characters; shorten the name of the release or the node" $.Release.Name $name) }}
  {{- end }}
  {{- if and $node.keyArn (eq $seal.provider "file") }}
    {{- fail (printf "nodes.%s.keyArn has no use under seal.provider file; remove it" $name) }}
  {{- else if and (not $node.keyArn) (ne $seal.provider "file") }}
    {{- fail (printf "nodes.%s has no keyArn; give one, or set seal.provider to file" $name) }}
  {{- end }}
  {{- if and $node.roleArn (ne $seal.provider "aws") }}
    {{- fail (printf "nodes.%s.roleArn needs seal.provider aws" $name) }}
  {{- end }}
  {{- range compact (list $node.keyArn $node.roleArn) }}
    {{- if hasKey $owners . }}
      {{- fail (printf "%s and %s share %s; give each node its own key and role" (get $owners .) $name .) }}
    {{- end }}
    {{- $_ := set $owners . $name }}
  {{- end }}
  {{- if $.Values.zoneLabel }}
    {{- if not $node.zone }}
      {{- fail (printf "nodes.%s has no zone; give one, or set zoneLabel to \"\"" $name) }}
    {{- end }}
    {{- $count := add1 (get $zones $node.zone | default 0) }}
    {{- if ge (mul 2 $count) (len $.Values.nodes) }}
      {{- fail (printf "no majority survives the loss of the zone %s; spread the nodes, or set zoneLabel to \"\"" $node.zone) }}
    {{- end }}
    {{- $_ := set $zones $node.zone $count }}
  {{- end }}
{{- end }}
