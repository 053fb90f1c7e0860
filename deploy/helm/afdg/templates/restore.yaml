{{- if include "afdg.restores" . }}
{{- $restore := .Values.restore }}
{{- if and $restore.location $restore.existingClaim }}
{{- fail "a restore needs one place: set either restore.location or restore.existingClaim" }}
{{- end }}
{{- $command := list "restore" "--reason" (printf "the values of the Helm release %s" .Release.Name)
  "--endpoint" (include "afdg.endpoint" .) }}
{{- with $restore.backup }}
{{- $command = concat $command (list "--backup" .) }}
{{- end }}
{{- if .Values.accessRules }}
{{- $command = append $command "--skip-rules" }}
{{- end }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "restore" "arguments" $command
  "additions" (include "afdg.backupAdditions" $restore | fromYaml) "podTemplate" $restore.podTemplate) }}
# Restores a backup, after the access rules are in place. The job is kept, so that upgrades know of its success.
{{ include "afdg.hook" (dict "root" . "name" "restore" "events" "post-install,post-upgrade" "weight" 1 "retries" 2
  "isKept" true "pod" $pod) }}
{{- end }}

{{/* `true` if the values ask for a restore that has not succeeded since the installation. */}}
{{- define "afdg.restores" -}}
{{- if or (.Values.restore).location (.Values.restore).existingClaim }}
{{- $job := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-restore" (include "afdg.fullname" .)) }}
{{- $catalog := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-catalog" (include "afdg.fullname" .)) }}
{{- /* `helm uninstall` leaves the job behind. */}}
{{- $isOwn := ge (dig "metadata" "creationTimestamp" "" $job) (dig "metadata" "creationTimestamp" "never" $catalog) }}
{{- if not (and $isOwn (dig "status" "succeeded" 0 $job)) }}true{{ end }}
{{- end }}
{{- end }}
