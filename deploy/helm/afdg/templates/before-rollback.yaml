{{- /* A rollback runs the hooks that were stored with its target, which can't know how many servers will run by then. */}}
{{- if .Values.regionNode.drain.enabled }}
{{- $common := list "--wait" "--reason" "helm rollback" "--endpoint" (include "afdg.endpoint" .) }}
{{- $last := printf "%s-region-node-%d" (include "afdg.fullname" .) (sub .Values.regionNode.replicas 1) }}
{{- $drain := concat (list "node" "drain" "--above" $last "--timeout" .Values.regionNode.drain.timeout) $common }}
{{- $remove := concat (list "catalog" "remove" "--above" (printf "%d" (int .Values.catalog.replicas)) "--timeout" "2m") $common }}
{{- /* A variable, because the revision may have an earlier program, which refuses the flag. */}}
{{- $container := dict "name" "afdg" "env" (list (dict "name" "AFDG_UNLESS_DOWN" "value" "true")) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "drain" "arguments" $remove
  "additions" (dict "spec" (dict "containers" (list $container)))) | fromYaml }}
{{- $first := merge (dict "name" "drain" "args" $drain) (first $pod.spec.containers) }}
{{- $_ := set $pod.spec "initContainers" (append ($pod.spec.initContainers | default list) $first) }}
# Moves the data of the servers that a rollback to this revision would stop. If that fails, nothing is rolled back. A grid
# that can't be reached is rolled back without it.
{{ include "afdg.hook" (dict "root" . "name" "rollback" "role" "drain" "events" "pre-rollback" "pod" (toYaml $pod)) }}
{{- end }}
