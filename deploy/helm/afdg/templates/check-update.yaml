{{- if eq (include "afdg.updatePolicy" .) "checked" }}
{{- if include "afdg.seesCluster" . }}
{{- if .Release.IsUpgrade }}
{{- include "afdg.checkRollout" (dict "root" . "role" "catalog" "values" .Values.catalog) }}
{{- include "afdg.checkRollout" (dict "root" . "role" "region-node" "values" .Values.regionNode) }}
{{- end }}
{{- else if .Values.regionNode.drain.enabled }}
# Without access to the cluster, the chart can't see which pods are ready, so this job asks the grid. If the grid has
# problems, no pod is replaced.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "afdg.fullname" . }}-update-check
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" . "role" "update-check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # After the jobs that remove servers, which may be those that are down.
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    {{- $command := list "status" "--endpoint" (include "afdg.endpoint" .) }}
    {{- include "afdg.commandTemplate" (dict "root" . "role" "update-check" "arguments" $command) | nindent 4 }}
{{- end }}
{{- end }}
