{{- if .Values.accessRules }}
{{- $name := printf "%s-access-rules" (include "afdg.fullname" .) }}
{{- $rules := include "afdg.ownRules" . | fromJsonArray }}
{{- $isOpen := false }}
{{- range .Values.accessRules }}
{{- $isOpen = or $isOpen (and (eq .may "admin") (has .who (list "*" "anonymous"))) }}
{{- end }}
{{- if not (or $rules $isOpen .Values.operatorToken.existingSecret) }}
{{- fail "accessRules would lock out the chart's jobs, which have no certificate without TLS: set operatorToken.existingSecret, and give its token the permission admin" }}
{{- end }}
{{- range .Values.accessRules }}
{{- $rules = append $rules (set (omit . "perSecond") "per_second_max" (int .perSecond)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" . "role" "access-rules") | nindent 4 }}
data:
  rules.json: {{ toPrettyJson $rules | quote }}
---
{{- $command := list "rule" "apply" "/etc/afdg/rules.json" "--reason" (printf "the values of the Helm release %s" .Release.Name)
  "--endpoint" (include "afdg.endpoint" .) }}
{{- $container := dict "name" "afdg" "volumeMounts" (list (dict "name" "rules" "mountPath" "/etc/afdg" "readOnly" true)) }}
{{- $spec := dict "containers" (list $container) "volumes" (list (dict "name" "rules" "configMap" (dict "name" $name))) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "access-rules" "arguments" $command "additions" (dict "spec" $spec)) }}
# Makes the grid's access rules equal to those above. An attempt can fail while servers are being replaced.
{{ include "afdg.hook" (dict "root" . "name" "access-rules" "events" "post-install,post-upgrade,post-rollback" "retries" 2 "pod" $pod) }}
{{- end }}
