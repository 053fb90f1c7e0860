{{/* How the pods of catalog servers and region nodes are replaced. */}}

{{/* With `helm upgrade --reuse-values`, the values lack those that the earlier chart did not have. */}}
{{- define "afdg.updatePolicy" -}}
{{ .Values.updatePolicy | default "checked" }}
{{- end }}

{{- define "afdg.updateStrategy" -}}
{{ eq (include "afdg.updatePolicy" .) "manual" | ternary "OnDelete" "RollingUpdate" }}
{{- end }}

{{/* `true` if the chart sees that no extension is ready, as after a failed installation. Such a grid can't be asked anything,
and an upgrade can't make a call fail. */}}
{{- define "afdg.isDown" -}}
{{- $extensions := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-extension" (include "afdg.fullname" .)) }}
{{- if and (include "afdg.seesCluster" .) (not (dig "status" "readyReplicas" 0 $extensions)) }}true{{ end }}
{{- end }}

{{/* The version of AFDG in the chart that has installed or last upgraded the grid. */}}
{{- define "afdg.runningVersion" -}}
{{- $catalog := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-catalog" (include "afdg.fullname" .)) }}
{{- dig "metadata" "labels" "app.kubernetes.io/version" .Chart.AppVersion $catalog }}
{{- end }}

{{/* The field `updateStrategy` of a StatefulSet. */}}
{{- define "afdg.updateStrategyField" -}}
{{- $type := include "afdg.updateStrategy" . -}}
type: {{ $type }}
{{- if and (eq $type "RollingUpdate") .Release.IsUpgrade (include "afdg.isDown" .) }}
# Otherwise, a deleted pod returns with the old revision until the update has reached it. That protects a grid that runs.
rollingUpdate: {partition: 0}
{{- end }}
{{- end }}

{{/* Checksum of all that makes Kubernetes replace a role's pods: (dict "root" . "role" "catalog" "values" ...) */}}
{{- define "afdg.rollout" -}}
{{ print (include "afdg.updateStrategy" .root) (include "afdg.podTemplate" .) | sha256sum }}
{{- end }}

{{/* Fails if the upgrade would stop a pod of a role that is ready, while another one is not.

Kubernetes replaces the pod with the highest index first, and waits only for those that it has replaced. So an update is
safe if the pods that are not ready have the highest indexes, as they have after an update with a bad image. */}}
{{- define "afdg.checkRollout" -}}
{{- $set := printf "%s-%s" (include "afdg.fullname" .root) .role }}
{{- $namespace := .root.Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $set }}
{{- if ne (dig "metadata" "annotations" "afdg/rollout" "" $running) (include "afdg.rollout" .) }}
{{- $down := list }}
{{- range $index := until (int .values.replicas) }}
  {{- $name := printf "%s-%d" $set $index }}
  {{- if not (include "afdg.isReady" (lookup "v1" "Pod" $namespace $name)) }}
    {{- $down = append $down $name }}
  {{- else if $down }}
    {{- fail (printf (print "this upgrade would stop %s while %s is not ready, which can cost the majority: wait and "
      "try again. If the upgrade is the repair, add `--set updatePolicy=manual`, then delete the pod that is not ready")
      $name (first $down)) }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* `true` if a pod exists, is ready and is not being stopped. */}}
{{- define "afdg.isReady" -}}
{{- if not (dig "metadata" "deletionTimestamp" "" .) }}
{{- range dig "status" "conditions" list . }}
{{- if and (eq .type "Ready") (eq .status "True") }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}
