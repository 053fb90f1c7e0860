{{- if .Values.podMonitor.enabled }}
# Collects the metrics of all servers. Other pods of the chart have no port with this name.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "afdg.fullname" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .) | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "afdg.selector" (dict "root" .) | nindent 6 }}
  podMetricsEndpoints:
    - port: health
      path: /metrics
      interval: {{ .Values.podMonitor.interval }}
      authorization:
        credentials: {name: {{ include "afdg.metricsTokenSecret" . }}, key: token}
{{- end }}
{{- if .Values.podMonitor.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "afdg.fullname" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .) | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $groups := (.Files.Get "monitoring/alerts.yaml" | fromYaml).groups }}
  {{- /* A pod that is pending or has a new address is no known target, so the chart also counts the servers. */}}
  {{- $pods := printf "{namespace=%q, pod=~\"%s-catalog-[0-9]+\"}" .Release.Namespace (include "afdg.fullname" .) }}
  {{- $missing := printf "%d - count by (namespace, job) (afdg_catalog_leads%s) > 0" (int .Values.catalog.replicas) $pods }}
  {{- range (first $groups).rules }}
  {{- $_ := set . "expr" (include "afdg.ofOwnServers" (dict "root" $ "query" .expr)) }}
  {{- if eq .alert "AfdgCatalogServerDown" }}
  {{- $_ := set . "expr" (printf "%s or %s" $missing .expr) }}
  {{- end }}
  {{- end }}
  {{- if (.Values.backup).enabled }}
  {{- $groups = append $groups (include "afdg.backupAlerts" . | fromYaml) }}
  {{- end }}
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- if .Values.podMonitor.dashboard }}
---
# Grafana's sidecar loads config maps with this label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "afdg.fullname" . }}-dashboard
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .) | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{- $name := include "afdg.fullname" . }}
  {{- $dashboard := .Files.Get "monitoring/dashboard.json" | replace "instance" "pod" | fromJson }}
  {{- /* Grafana needs a unique id and title for the dashboard of each grid. */}}
  {{- $own := dict "uid" (printf "%s-%s" $name .Release.Namespace | trunc 40)
    "title" (printf "AFDG %s in %s" $name .Release.Namespace) }}
  {{ $name }}.json: {{ merge $own $dashboard | toPrettyJson | quote }}
{{- end }}

{{/* Restricts all metrics of a query to the servers of this release: (dict "root" . "query" "up == 0")

Series without these labels match too. Otherwise, a scrape configuration that names them differently would silence all
alerts. */}}
{{- define "afdg.ofOwnServers" -}}
{{- $own := printf `namespace=~"%s|",pod=~"%s-(catalog|region-node|extension)-.+|"` .root.Release.Namespace
  (include "afdg.fullname" .root) }}
{{- $query := regexReplaceAll `\b(afdg_\w+|up)\{` .query "${1}{OWN," }}
{{- regexReplaceAll `\b(afdg_\w+|up)([^\w{]|$)` $query "${1}{OWN}${2}" | replace "{OWN" (print "{" $own) }}
{{- end }}
