{{- if and (or .Values.accessRules (include "afdg.restores" .)) (or .Release.IsInstall (include "afdg.isDown" .)) }}
{{- $command := list "status" "--wait" "--timeout" "10m" "--ignore-handlers" "--endpoint" (include "afdg.endpoint" .) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "await-grid" "arguments" $command) }}
# Delays the jobs for access rules and for a restore until the grid runs.
{{ include "afdg.hook" (dict "root" . "name" "await-grid" "events" "post-install,post-upgrade" "weight" -1 "pod" $pod) }}
{{- end }}
