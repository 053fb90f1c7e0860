{{/* Addresses of all catalog servers that can exist. The list doesn't depend on their current number, because a
changed configuration restarts the pods. Servers skip addresses that don't exist. */}}
{{- define "afdg.catalogAddresses" -}}
{{- $catalog := printf "%s-catalog" (include "afdg.fullname" .) }}
{{- range until 5 }}
  "{{ $catalog }}-{{ . }}.{{ $catalog }}:7100",
{{- end }}
{{- end }}

{{/* The host on which servers listen. On Linux, `[::]` accepts IPv4 too, but not every kernel has IPv6. */}}
{{- define "afdg.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* Settings as TOML: first the single ones, then the tables. JSON's strings and numbers are valid TOML. */}}
{{- define "afdg.settings" -}}
{{- range $name, $value := . }}
{{- if not (kindIs "map" $value) }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- range $table, $settings := . }}
{{- if kindIs "map" $settings }}

[{{ $table }}]
{{- range $name, $value := $settings }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Converts a quantity of Kubernetes, such as 1.5Gi, to bytes. Returns nothing for an unusual spelling. */}}
{{- define "afdg.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $text := toString . }}
{{- $number := regexFind `^[0-9]+(\.[0-9]+)?(e\+?[0-9]+)?` $text }}
{{- $unit := get $units (trimPrefix $number $text) }}
{{- if and $number $unit }}
{{- mulf $number $unit | ceil | int64 }}
{{- end }}
{{- end }}
