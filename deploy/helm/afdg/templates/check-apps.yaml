{{- $apps := include "afdg.apps" . | fromJson }}
{{- $isChecked := and (eq (include "afdg.updatePolicy" .) "checked") .Values.regionNode.drain.enabled (not (include "afdg.isDown" .)) }}
{{- if and $apps.keys $apps.checkImage $isChecked }}
# Runs `afdg app check` in the new image of the region nodes. If it can't run a kept release, no pod is replaced.
{{- $container := dict "name" "afdg" "command" (list "afdg") }}
{{- with .Values.regionNode.image }}
{{- if .repository }}
{{- $_ := set $container "image" (include "afdg.image" (dict "image" .)) }}
{{- $_ := set $container "imagePullPolicy" .pullPolicy }}
{{- end }}
{{- end }}
{{- $command := list "app" "check" "--endpoint" (include "afdg.endpoint" .) }}
{{- $additions := dict "spec" (dict "containers" (list $container)) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "type-check" "arguments" $command "additions" $additions) }}
{{ include "afdg.hook" (dict "root" . "name" "app-check" "events" "pre-upgrade" "weight" -10 "pod" $pod) }}
{{- end }}
