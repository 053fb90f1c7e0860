{{- if eq (include "afdg.updatePolicy" .) "checked" }}
{{- $asksGrid := true }}
{{- if include "afdg.seesCluster" . }}
{{- $asksGrid = false }}
{{- if and .Release.IsUpgrade (not (include "afdg.isDown" .)) }}
{{- $version := include "afdg.runningVersion" . }}
{{- if semverCompare "<0.1.3-0" $version }}
{{- fail (print "this grid has a format version below 20, from which there is no rolling update: take a backup, stop all "
  "servers, and start the new program. See \"Updating an old grid\" in the chart's README") }}
{{- end }}
{{- include "afdg.checkRollout" (dict "root" . "role" "catalog" "values" .Values.catalog) }}
{{- include "afdg.checkRollout" (dict "root" . "role" "region-node" "values" .Values.regionNode) }}
{{- $asksGrid = semverCompare "<0.2.0-0" $version }}
{{- end }}
{{- end }}
{{- if and $asksGrid .Values.regionNode.drain.enabled }}
# The chart can't see whether a grid of 0.1.3 has raised its format to 20. Without access to the cluster, it can't see
# which pods are ready either. So this job asks the grid. If the grid has problems, no pod is replaced.
{{- $command := list "status" "--endpoint" (include "afdg.endpoint" .) }}
{{- /* The update may be the repair of a handler. A variable, because earlier programs refuse the flag. */}}
{{- $container := dict "name" "afdg" "env" (list (dict "name" "AFDG_IGNORE_HANDLERS" "value" "true")) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "update-check" "arguments" $command
  "additions" (dict "spec" (dict "containers" (list $container)))) }}
# It runs after the jobs that remove servers, which may be those that are down.
{{ include "afdg.hook" (dict "root" . "name" "update-check" "events" "pre-upgrade" "weight" 1 "pod" $pod) }}
{{- end }}
{{- end }}
