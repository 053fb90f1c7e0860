{{- $names := list }}
{{- range $export := .Values.exports }}
{{- if eq (empty .location) (empty .existingClaim) }}
{{- fail (printf "the export of %s needs one place: set either location or existingClaim" .topic) }}
{{- end }}
{{- $name := .name | default (regexReplaceAll "[^a-z0-9]+" (lower .topic) "-" | trunc 40 | trimAll "-") }}
{{- if or (not $name) (has $name $names) }}
{{- fail (printf "the export of %s needs a name that no other export has: set its name" .topic) }}
{{- end }}
{{- $names = append $names $name }}
{{- $role := dict "root" $ "role" (printf "export-%s" $name) }}
{{- /* Not the volume's root, which may contain lost+found. */}}
{{- $arguments := list "topic" "export" "--follow" "--endpoint" (include "afdg.endpoint" $)
  "--to" (.location | default "/var/lib/afdg-exports/exports") }}
{{- with .writeWithin }}
{{- $arguments = concat $arguments (list "--write-within" .) }}
{{- end }}
{{- if .skipDeleted }}
{{- $arguments = append $arguments "--skip-deleted" }}
{{- end }}
{{- $additions := include "afdg.exportAdditions" (dict "root" $ "export" $export) | fromYaml }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "afdg.fullname" $ }}-{{ $role.role }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  replicas: 1
  strategy:
    # Two exporters may run at once, but most volumes can't be mounted on two machines.
    type: {{ if .existingClaim }}Recreate{{ else }}RollingUpdate{{ end }}
  selector:
    matchLabels:
      {{- include "afdg.selector" $role | nindent 6 }}
  template:
    {{- include "afdg.commandTemplate" (dict "root" $ "role" $role.role "additions" $additions
      "arguments" (concat $arguments (list "--" .topic)) "podTemplate" .podTemplate) | nindent 4 }}
{{- end }}

{{/* What the pod of an export needs besides that of any command: (dict "root" . "export" ELEMENT) */}}
{{- define "afdg.exportAdditions" -}}
spec:
  restartPolicy: Always
  serviceAccountName: {{ include "afdg.fullname" .root }}
  terminationGracePeriodSeconds: 60
  containers:
    - name: afdg
      {{- with .export.environmentSecret }}
      envFrom:
        - secretRef:
            name: {{ . }}
      {{- end }}
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {cpu: "1", memory: 512Mi}
      {{- with .export.existingClaim }}
      volumeMounts:
        - {name: exports, mountPath: /var/lib/afdg-exports}
  volumes:
    - name: exports
      persistentVolumeClaim:
        claimName: {{ . }}
      {{- end }}
{{- end }}
