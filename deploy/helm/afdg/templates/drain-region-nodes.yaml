{{- /* An upgrade that removes no region node needs no drain, so it can also repair a grid that doesn't work.
Without access to the cluster, the chart can't know that. Then the command finds nothing to do. */}}
{{- $set := printf "%s-region-node" (include "afdg.fullname" .) }}
{{- $replicas := int .Values.regionNode.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $set }}
{{- $surplus := or (not $running) (gt (int (dig "spec" "replicas" 0 $running)) $replicas) }}
{{- if and .Values.regionNode.drain.enabled $surplus }}
# Moves the replicas of region nodes that the upgrade is about to remove. If this fails, nothing is changed.
{{- $command := list "node" "drain" "--above" (printf "%s-%d" $set (sub $replicas 1)) "--wait"
  "--timeout" .Values.regionNode.drain.timeout "--reason" "helm upgrade"
  "--endpoint" (include "afdg.endpoint" .) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "drain" "arguments" $command) }}
# After a timeout, the next upgrade continues the drain.
{{ include "afdg.hook" (dict "root" . "name" "region-node-drain" "role" "drain" "events" "pre-upgrade" "pod" $pod) }}
{{- end }}
