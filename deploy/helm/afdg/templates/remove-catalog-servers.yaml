{{- /* Catalog servers are voters of one Raft group. Stopping voters could cost the group's majority. */}}
{{- $set := printf "%s-catalog" (include "afdg.fullname" .) }}
{{- $replicas := int .Values.catalog.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $set }}
{{- $surplus := or (not $running) (gt (int (dig "spec" "replicas" 0 $running)) $replicas) }}
{{- if and .Values.regionNode.drain.enabled $surplus }}
# Removes the catalog servers that the upgrade is about to stop. If this fails, no server is stopped.
{{- /* The id of a catalog server is its pod's index plus 1. */}}
{{- $command := list "catalog" "remove" "--above" (printf "%d" $replicas) "--wait"
  "--timeout" "2m" "--reason" "helm upgrade" "--endpoint" (include "afdg.endpoint" .) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "drain" "arguments" $command) }}
{{ include "afdg.hook" (dict "root" . "name" "catalog-remove" "role" "drain" "events" "pre-upgrade" "pod" $pod) }}
{{- end }}
