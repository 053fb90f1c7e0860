# Mounts no token, because no server uses the Kubernetes API.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "afdg.fullname" . }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .) | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
