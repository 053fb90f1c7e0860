{{/* Objects that several roles have. */}}

{{/* Element of volumeClaimTemplates, which can't be changed later: (dict "size" "10Gi" "className" "") */}}
{{- define "afdg.volumeClaim" -}}
- metadata:
    name: data
    {{- with .annotations }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .className }}
    storageClassName: {{ . }}
    {{- end }}
    resources:
      requests:
        storage: {{ .size }}
{{- end }}

{{/* Stops one pod of a role at a time when machines are drained. */}}
{{- define "afdg.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "afdg.fullname" .root }}-{{ .role }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "afdg.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that never becomes ready would otherwise prevent its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "afdg.selector" . | nindent 6 }}
{{- end }}
