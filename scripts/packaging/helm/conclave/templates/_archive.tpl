{{/* The window in GiB. A volume holds twice the window, and 2 GiB for the reserve, the records and the Raft log. */}}
{{- define "conclave.localGib" -}}
{{- $size := .Values.storage.grownTo | default .Values.storage.size }}
{{- $units := dict "M" 1000000 "G" 1000000000 "T" 1000000000000 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $gib := divf (mul (atoi (regexFind "^[0-9]+" $size)) (get $units (regexFind "[MGT]i?$" $size))) $units.Gi }}
{{- $largest := divf (floor (mulf (divf (subf $gib 2) 2) 100)) 100 }}
{{- if lt $largest 0.01 }}
  {{- fail (printf "a volume of %s is too small for audit.archiveTo; give it at least 3Gi" $size) }}
{{- end }}
{{- $window := .Values.audit.localGib | default (minf 50 $largest (round (mulf $gib 0.4) 2)) | float64 }}
{{- if gt $window $largest }}
  {{- fail (printf "audit.localGib is %v, but a volume of %s fits at most %v; lower it, or grow the volumes and set storage.grownTo" $window $size $largest) }}
{{- end }}
{{- $window }}
{{- end }}

{{/* A node's extraConfig, with the settings of the backups and the archive. Takes `root` and `name`. */}}
{{- define "conclave.furtherSections" -}}
{{- $values := .root.Values }}
{{- $text := "" }}
{{- range compact (list $values.extraConfig (get $values.nodes .name).extraConfig) }}
  {{- $text = printf "%s\n\n%s" $text (trim .) }}
{{- end }}
{{- with ($values.backup | default dict).to }}
  {{- range regexSplit `(?m)^\s*\[+\s*` $text -1 }}
    {{- if and (regexMatch `^backup\s*\]` .) (regexMatch `(?m)^\s*to\s*=` .) }}
      {{- fail "remove `to` from [backup] in extraConfig; it comes from backup.to" }}
    {{- end }}
  {{- end }}
  {{- $text = include "conclave.withSettings" (dict "text" $text "section" "backup" "settings" (printf "to = %s" (quote .))) }}
{{- end }}
{{- with ($values.audit | default dict).archiveTo }}
  {{- include "conclave.checkArchive" (dict "archive" . "extraConfig" $text) }}
  {{- $settings := printf "archive_to = %s\nlocal_gib = %s" (quote .) (include "conclave.localGib" $.root) }}
  {{- $text = include "conclave.withSettings" (dict "text" $text "section" "audit" "settings" $settings) }}
{{- end }}
{{- $text }}
{{- end }}

{{/* The TOML `text` with further `settings` in its `section`, whose header may occur only once. */}}
{{- define "conclave.withSettings" -}}
{{- $header := printf `(?m)^[ \t]*\[\s*%s\s*\]` .section }}
{{- $section := printf "[%s]\n%s" .section .settings }}
{{- if regexMatch $header .text }}
  {{- regexReplaceAllLiteral $header .text $section }}
{{- else }}
  {{- printf "\n\n%s%s" $section .text }}
{{- end }}
{{- end }}

{{/* Refuses what would keep a restarted node from starting. Takes `archive` and `extraConfig`, and renders nothing. */}}
{{- define "conclave.checkArchive" -}}
{{- if regexMatch `(?m)^\s*(archive_to|local_gib)\s*=` .extraConfig }}
  {{- fail "remove archive_to and local_gib from extraConfig; they come from audit.archiveTo and audit.localGib" }}
{{- end }}
{{- $hasBackup := false }}
{{- range regexSplit `(?m)^\s*\[+\s*` .extraConfig -1 }}
  {{- if regexMatch `^backup\s*\]` . }}
    {{- $hasBackup = true }}
    {{- $to := regexFind `(?m)^\s*to\s*=\s*["'][^"']+` . | regexFind `[^"']+$` }}
    {{- $backups := printf "%s/" (clean $to) }}
    {{- $archive := printf "%s/" (clean $.archive) }}
    {{- if or (hasPrefix $backups $archive) (hasPrefix $archive $backups) }}
      {{- fail (printf "audit.archiveTo overlaps the backups in %s; give each a location of its own" $to) }}
    {{- end }}
  {{- else if and (regexMatch `^audit\.syslog\s*\]` .) (not (regexMatch `(?m)^\s*permits_archiving\s*=\s*true` .)) }}
    {{- fail "audit.archiveTo needs permits_archiving = true in each [[audit.syslog]] of extraConfig" }}
  {{- end }}
{{- end }}
{{- if not $hasBackup }}
  {{- fail "audit.archiveTo needs scheduled backups; set backup.to" }}
{{- end }}
{{- end }}
