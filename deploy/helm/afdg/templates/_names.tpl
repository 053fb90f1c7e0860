{{/* Start of all resources' names. Their longest suffix leaves room for the hash that Kubernetes appends. */}}
{{- define "afdg.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) }}
{{- $name = .Values.fullnameOverride | default $name }}
{{- if gt (len $name) 40 }}
{{- fail (printf "the name %s is longer than 40 characters: set fullnameOverride to a shorter one" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* Labels that select the pods of this release. With a role, only those of the role:
(dict "root" . "role" "catalog") */}}
{{- define "afdg.selector" -}}
app.kubernetes.io/name: {{ .root.Values.nameOverride | default .root.Chart.Name }}
app.kubernetes.io/instance: {{ .root.Release.Name }}
{{- with .role }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* Labels of pods. They don't have the versions, because a new chart would restart them. */}}
{{- define "afdg.podLabels" -}}
{{ include "afdg.selector" . }}
{{- with .root.Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Labels of all other objects. */}}
{{- define "afdg.labels" -}}
{{ include "afdg.podLabels" . }}
app.kubernetes.io/part-of: afdg
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ .root.Chart.Name }}-{{ .root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Reference of an image: (dict "image" .Values.image "tag" "0.1.0") */}}
{{- define "afdg.image" -}}
{{- if .image.digest -}}
{{ .image.repository }}@{{ .image.digest }}
{{- else if or (kindIs "string" .image.tag) (kindIs "invalid" .image.tag) -}}
{{ .image.repository }}:{{ .image.tag | default .tag }}
{{- else -}}
{{- /* Helm would print a large number with an exponent. */ -}}
{{ .image.repository }}:{{ int64 .image.tag }}
{{- end }}
{{- end }}

{{- define "afdg.connectRestTokenSecret" -}}
{{ (.Values.connect.restToken).existingSecret | default (printf "%s-connect-rest-token" (include "afdg.fullname" .)) }}
{{- end }}

{{- define "afdg.metricsTokenSecret" -}}
{{ (.Values.metricsToken).existingSecret | default (printf "%s-metrics-token" (include "afdg.fullname" .)) }}
{{- end }}

{{- define "afdg.peerTokenSecret" -}}
{{ .Values.peerToken.existingSecret | default (printf "%s-peer-token" (include "afdg.fullname" .)) }}
{{- end }}

{{/* Address of the extensions inside the namespace. */}}
{{- define "afdg.endpoint" -}}
{{ if include "afdg.clientsUseTls" . }}https{{ else }}http{{ end }}://{{ include "afdg.fullname" . }}-extension:7400
{{- end }}

{{/* `true` if the chart is rendered with access to the cluster, unlike by `helm template` and Argo CD. With access, even
an empty list has fields. */}}
{{- define "afdg.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}
