{{- $workers := include "afdg.workers" . | fromJson }}
{{- $isChecked := and (eq (include "afdg.updatePolicy" .) "checked") .Values.regionNode.drain.enabled }}
{{- if and $workers.files $workers.checkTypes $isChecked (not (.Values.regionNode.settings).accept_incompatible_types) }}
# Runs `afdg type check` in the new image of the region nodes. If its agents would break callers or can't read stored
# data, no pod is replaced.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "afdg.fullname" . }}-type-check
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" . "role" "type-check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # Before the jobs that remove servers, so that a refused upgrade changes nothing.
    helm.sh/hook-weight: "-10"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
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
    {{- include "afdg.commandTemplate" $job | nindent 4 }}
{{- end }}
