{{/* Pods that run a command of `afdg`: those of hooks, tests, backups and exports. */}}

{{/* The pod template of a command. Its container has the name `afdg`.
(dict "root" . "role" "drain" "arguments" (list "status"))

These templates are merged into it, in this order: the caller's `additions`, the fields that it inherits from the
extensions, the value `jobs.podTemplate`, and the caller's `podTemplate`. */}}
{{- define "afdg.commandTemplate" -}}
{{- $template := include "afdg.pod.command" . | fromYaml }}
{{- $inherited := include "afdg.inheritedTemplate" .root | fromJson }}
{{- range $over := list .additions $inherited (.root.Values.jobs).podTemplate .podTemplate | compact }}
{{- $template = (include "afdg.merge" (dict "base" $template "over" $over) | fromJson).merged }}
{{- end }}
{{- toYaml $template }}
{{- end }}

{{/* The fields of the extensions' `podTemplate` that decide whether and where a pod may run, as JSON. Labels and
containers are not among them: a sidecar would keep a job from ending. */}}
{{- define "afdg.inheritedTemplate" -}}
{{- $given := (.Values.extension.podTemplate).spec | default dict }}
{{- $spec := pick $given "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" "imagePullSecrets"
  "securityContext" }}
{{- with ($given.affinity).nodeAffinity }}
{{- $_ := set $spec "affinity" (dict "nodeAffinity" .) }}
{{- end }}
{{- dict "spec" $spec | toJson }}
{{- end }}

{{- define "afdg.pod.command" -}}
metadata:
  labels:
    {{- include "afdg.podLabels" . | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "afdg.podSecurity" .root | nindent 2 }}
  containers:
    - name: afdg
      image: {{ include "afdg.image" (dict "image" .root.Values.image "tag" .root.Chart.AppVersion) }}
      imagePullPolicy: {{ .root.Values.image.pullPolicy }}
      args: {{ toJson .arguments }}
      {{- $tls := include "afdg.clientsUseTls" .root }}
      {{- $token := .root.Values.operatorToken.existingSecret }}
      env:
        {{- include "afdg.endpointVariable" .root | nindent 8 }}
        {{- if $tls }}
        - name: AFDG_TLS
          value: /run/afdg-tls
        {{- end }}
        {{- with $token }}
        - name: AFDG_TOKEN
          valueFrom:
            secretKeyRef:
              name: {{ . }}
              key: token
        {{- end }}
      {{- if $tls }}
      volumeMounts:
        {{- include "afdg.tlsMounts" (dict "root" .root "role" "client") | nindent 8 }}
      {{- end }}
      # Shows the error message in `kubectl describe pod`.
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {cpu: 500m, memory: 256Mi}
      {{- include "afdg.containerSecurity" . | nindent 6 }}
  {{- if include "afdg.clientsUseTls" .root }}
  volumes:
    {{- include "afdg.tlsVolumes" (dict "root" .root "role" "client") | nindent 4 }}
  {{- end }}
{{- end }}

{{/* A job that Helm runs at some events: (dict "root" . "name" "restore" "events" "post-install" "pod" TEMPLATE)

The optional `role` defaults to `name`. Jobs with a lower `weight` run first. Without `isKept`, Helm deletes a job that has
succeeded. */}}
{{- define "afdg.hook" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "afdg.fullname" .root }}-{{ .name }}
  namespace: {{ quote .root.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .root "role" (.role | default .name)) | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: {{ .weight | default 0 | quote }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if not .isKept }},hook-succeeded{{ end }}
    # Helm prints the reason.
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: {{ .retries | default 0 }}
  template:
    {{- .pod | nindent 4 }}
{{- end }}
