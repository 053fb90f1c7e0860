{{- /* `helm test` succeeds if the grid has no problems and an agent answers. */}}
{{- $endpoint := list "--endpoint" (include "afdg.endpoint" .) }}
{{- $tests := dict "status" (concat (list "status") $endpoint) }}
{{- $call := .Values.test.call }}
{{- if not (or $call .Values.regionNode.image.repository (.Values.regionNode.apps).keys) }}
{{- $call = list "counter.v1.Counter/helm-test" "Get" }}
{{- end }}
{{- if $call }}
{{- $_ := set $tests "call" (concat (list "call") $endpoint $call) }}
{{- end }}
{{- range $name, $arguments := $tests }}
{{- $role := dict "root" $ "role" "test" }}
{{- $pod := include "afdg.commandTemplate" (merge (dict "arguments" $arguments) $role) | fromYaml }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "afdg.fullname" $ }}-test-{{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- merge $pod.metadata.labels (include "afdg.labels" $role | fromYaml) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
    {{- with $pod.metadata.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- toYaml $pod.spec | nindent 2 }}
{{- end }}
