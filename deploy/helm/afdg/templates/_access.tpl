{{/* The access rules of the chart's own pods, as JSON. Without TLS for clients, these pods have no certificates. */}}
{{- define "afdg.ownRules" -}}
{{- $rules := list }}
{{- if include "afdg.clientsUseTls" . }}
{{- $rules = append $rules (dict "who" "cert:afdg-client" "may" "admin") }}
{{- range list "catalog" "region-node" "extension" }}
{{- $identity := include "afdg.tlsNames" (dict "root" $ "role" .) | fromJsonArray | first }}
{{- $rules = append $rules (dict "who" (print "cert:" $identity) "may" "observe") }}
{{- end }}
{{- if and (.Values.connect).enabled (not (.Values.connect).tokenSecret) }}
{{- $rules = append $rules (dict "who" "cert:afdg-connect" "may" "admin") }}
{{- end }}
{{- end }}
{{- toJson $rules }}
{{- end }}

{{/* The variables with which catalog servers give a new cluster its first rules. Unlike unknown settings, they don't
keep the servers of an earlier release from starting during an upgrade.

A change restarts the servers. So they contain administrators from `accessRules` only if the chart's pods use tokens. */}}
{{- define "afdg.bootstrapVariables" -}}
{{- $rules := include "afdg.ownRules" . | fromJsonArray }}
{{- if or (not $rules) (.Values.connect).tokenSecret }}
{{- range .Values.accessRules }}
{{- if eq .may "admin" }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (not $rules) .Release.IsInstall }}
{{- fail "nobody could administer the grid, because clients have no certificates without TLS: add a rule with `may: admin` to accessRules. See \"Access rules\" in the README" }}
{{- end }}
{{- range $may, $variable := dict "admin" "AFDG_BOOTSTRAP_ADMINS" "observe" "AFDG_BOOTSTRAP_OBSERVERS" }}
{{- $identities := list }}
{{- range $rules }}
{{- if eq .may $may }}
{{- $identities = append $identities .who }}
{{- end }}
{{- end }}
{{- with $identities }}
- name: {{ $variable }}
  value: {{ join "," . | quote }}
{{- end }}
{{- end }}
{{- end }}
