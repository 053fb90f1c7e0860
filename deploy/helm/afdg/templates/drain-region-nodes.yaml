{{- /* An upgrade that removes no region node needs no drain, so it can also repair a grid that doesn't work.
Without access to the cluster, the chart can't know that. Then the command finds nothing to do. */}}
{{- $set := printf "%s-region-node" (include "afdg.fullname" .) }}
{{- $replicas := int .Values.regionNode.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $set }}
{{- $surplus := or (not $running) (gt (int (dig "spec" "replicas" 0 $running)) $replicas) }}
{{- if and .Values.regionNode.drain.enabled $surplus }}
# Moves the replicas of region nodes that the upgrade is about to remove. If this fails, nothing is changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $set }}-drain
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" . "role" "drain") | nindent 4 }}
  annotations:
    # Not `pre-rollback`: a rollback must also work if the grid doesn't.
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # Helm prints the reason.
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The next upgrade continues the drain.
  backoffLimit: 0
  template:
    {{- $command := list "node" "drain" "--above" (printf "%s-%d" $set (sub $replicas 1)) "--wait"
      "--timeout" .Values.regionNode.drain.timeout "--reason" "helm upgrade"
      "--endpoint" (include "afdg.endpoint" .) }}
    {{- include "afdg.commandTemplate" (dict "root" . "role" "drain" "arguments" $command) | nindent 4 }}
{{- end }}
