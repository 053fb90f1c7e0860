{{/* TLS: certificates, and how pods use them. Each role has a secret with the keys tls.crt, tls.key and ca.crt. */}}

{{/* Name of a secret: (dict "root" . "role" "catalog") */}}
{{- define "afdg.tlsSecret" -}}
{{ include "afdg.fullname" .root }}-tls-{{ .role }}
{{- end }}

{{/* The servers accept only servers of the same cluster, so two grids have different names. */}}
{{- define "afdg.tlsCluster" -}}
{{- printf "%s-%s" (include "afdg.fullname" .) .Release.Namespace | lower | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* DNS names in a certificate, as JSON: (dict "root" . "role" "extension") */}}
{{- define "afdg.tlsNames" -}}
{{- $names := list }}
{{- if not (has .role (list "client" "connect")) }}
{{- $names = append $names (printf "%s.%s.afdg.internal" .role (include "afdg.tlsCluster" .root)) }}
{{- end }}
{{- if eq .role "extension" }}
{{- $services := list "extension" "extension-headless" }}
{{- if (.root.Values.extension.console).enabled }}
{{- $services = append $services "console" }}
{{- end }}
{{- range $service := $services }}
{{- $name := printf "%s-%s" (include "afdg.fullname" $.root) $service }}
{{- $namespace := $.root.Release.Namespace }}
{{- $names = concat $names (list $name (printf "%s.%s" $name $namespace) (printf "%s.%s.svc" $name $namespace)
  (printf "%s.%s.svc.%s" $name $namespace ($.root.Values.clusterDomain | default "cluster.local"))) }}
{{- end }}
{{- /* For `kubectl port-forward`. */}}
{{- $names = concat $names (list "localhost") .root.Values.tls.hosts }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* Variables of a server: (dict "root" . "role" "catalog") */}}
{{- define "afdg.tlsVariables" -}}
{{- $tls := .root.Values.tls }}
{{- if include "afdg.clientsUseTls" .root }}
- name: AFDG_TLS
  value: /run/afdg-tls
{{- end }}
{{- if eq .role "extension" }}
{{- if and $tls.clientSecret (ne $tls.mode "off") }}
- name: AFDG_CLIENT_TLS
  value: /run/afdg-client-tls
{{- end }}
{{- end }}
{{- if or (eq $tls.mode "off") (and (eq .role "extension") (not $tls.clients)) }}
- name: AFDG_PLAINTEXT
  value: "true"
{{- end }}
{{- end }}

{{/* Replaces the variable AFDG_TLS if clients use no TLS, because commands in the pod would read the variable too. */}}
{{- define "afdg.tlsSetting" -}}
{{- if and (ne .Values.tls.mode "off") (not .Values.tls.clients) }}
tls = "/run/afdg-tls"
{{- end }}
{{- end }}

{{- define "afdg.tlsMounts" -}}
{{- if ne .root.Values.tls.mode "off" }}
- name: tls
  mountPath: /run/afdg-tls
  readOnly: true
{{- if and (eq .role "extension") .root.Values.tls.clientSecret }}
- name: client-tls
  mountPath: /run/afdg-client-tls
  readOnly: true
{{- end }}
{{- end }}
{{- end }}

{{- define "afdg.tlsVolumes" -}}
{{- if ne .root.Values.tls.mode "off" }}
- name: tls
  secret:
    secretName: {{ include "afdg.tlsSecret" . }}
    # Readable for the pod's group only.
    defaultMode: 0440
{{- if and (eq .role "extension") .root.Values.tls.clientSecret }}
- name: client-tls
  secret:
    secretName: {{ .root.Values.tls.clientSecret }}
    defaultMode: 0440
{{- end }}
{{- end }}
{{- end }}

{{/* `true` if clients connect to extensions with TLS. */}}
{{- define "afdg.clientsUseTls" -}}
{{- if and (ne .Values.tls.mode "off") .Values.tls.clients }}true{{ end }}
{{- end }}

{{/* Converts a PEM key of Helm, which is RSA in PKCS #1, to PKCS #8 (RFC 5208). Java reads only that. */}}
{{- define "afdg.pkcs8" -}}
{{- $key := regexReplaceAll "-----[A-Z ]+-----|\\s" . "" | b64dec }}
{{- $versionAndAlgorithm := "\x02\x01\x00\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00" }}
{{- $content := print $versionAndAlgorithm "\x04" (include "afdg.derLength" (len $key) | b64dec) $key }}
{{- $sequence := print "\x30" (include "afdg.derLength" (len $content) | b64dec) $content -}}
-----BEGIN PRIVATE KEY-----
{{ regexFindAll ".{1,64}" (b64enc $sequence) -1 | join "\n" }}
-----END PRIVATE KEY-----
{{ end }}

{{/* The three bytes with which DER encodes a length from 256 to 65,535, in Base64. Templates can't compute raw bytes. */}}
{{- define "afdg.derLength" -}}
{{- $digits := splitList "" "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" }}
{{- $number := add 0x820000 . }}
{{- range list 262144 4096 64 1 }}{{ index $digits (mod (div $number .) 64) }}{{ end }}
{{- end }}
