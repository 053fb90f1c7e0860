{{- if eq (include "afdg.updatePolicy" .) "checked" }}
{{- if include "afdg.seesCluster" . }}
{{- if and .Release.IsUpgrade (not (include "afdg.isDown" .)) }}
{{- include "afdg.checkRollout" (dict "root" . "role" "catalog" "values" .Values.catalog) }}
{{- include "afdg.checkRollout" (dict "root" . "role" "region-node" "values" .Values.regionNode) }}
{{- end }}
{{- else if .Values.regionNode.drain.enabled }}
# Without access to the cluster, the chart can't see which pods are ready, so this job asks the grid. If the grid has
# problems, no pod is replaced.
{{- $command := list "status" "--endpoint" (include "afdg.endpoint" .) }}
{{- /* The update may be the repair of a handler. A variable, because earlier programs refuse the flag. */}}
{{- $container := dict "name" "afdg" "env" (list (dict "name" "AFDG_IGNORE_HANDLERS" "value" "true")) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "update-check" "arguments" $command
  "additions" (dict "spec" (dict "containers" (list $container)))) }}
# It runs after the jobs that remove servers, which may be those that are down.
{{ include "afdg.hook" (dict "root" . "name" "update-check" "events" "pre-upgrade" "weight" 1 "pod" $pod) }}
{{- end }}
{{- end }}
