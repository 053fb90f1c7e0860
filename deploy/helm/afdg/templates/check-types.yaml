{{- $workers := include "afdg.workers" . | fromJson }}
{{- $isChecked := and (eq (include "afdg.updatePolicy" .) "checked") .Values.regionNode.drain.enabled (not (include "afdg.isDown" .)) }}
{{- if and $workers.files $workers.checkTypes $isChecked (not (.Values.regionNode.settings).accept_incompatible_types) }}
# Runs `afdg type check` in the new image of the region nodes. If its agents would break callers or can't read stored
# data, no pod is replaced.
{{- $command := list "type" "check" "--endpoint" (include "afdg.endpoint" .) }}
{{- $command = concat $command (include "afdg.workerArguments" . | fromJsonArray) }}
{{- $additions := include "afdg.workerPod" (dict "root" . "container" "afdg") | fromYaml }}
{{- $container := first $additions.spec.containers }}
{{- $memory := printf "%dMi" (add 256 (mul (len $workers.files) $workers.memoryMib)) }}
{{- $_ := set $container "resources" (dict "limits" (dict "memory" $memory)) }}
{{- $_ := set $container "command" (list "afdg") }}
{{- with .Values.regionNode.image }}
{{- if .repository }}
{{- $_ := set $container "image" (include "afdg.image" (dict "image" .)) }}
{{- $_ := set $container "imagePullPolicy" .pullPolicy }}
{{- end }}
{{- end }}
{{- $job := dict "root" . "role" "type-check" "arguments" $command "additions" $additions }}
{{- $pod := include "afdg.commandTemplate" $job }}
# It runs before the jobs that remove servers, so that a refused upgrade changes nothing.
{{ include "afdg.hook" (dict "root" . "name" "type-check" "events" "pre-upgrade" "weight" -10 "pod" $pod) }}
{{- end }}
