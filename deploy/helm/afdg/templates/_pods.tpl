{{/* Parts of the pods' templates that several roles share. */}}

{{/* The pod template of a role, with the values' `podTemplate` merged into it:
(dict "root" . "role" "catalog" "values" .Values.catalog). The role's own part is "afdg.pod.ROLE". */}}
{{- define "afdg.podTemplate" -}}
{{- $template := include (printf "afdg.pod.%s" .role) .root | fromYaml }}
{{- if hasKey $template "Error" }}
{{- fail (printf "the pod template of %s is not valid YAML: %s" .role $template.Error) }}
{{- end }}
{{- (include "afdg.merge" (dict "base" $template "over" .values.podTemplate) | fromJson).merged | toYaml }}
{{- end }}

{{/* Merges `over` into `base`. Maps are merged, and so are lists whose elements have an identity. All other
values are replaced, and null removes a field. Returns JSON: {"merged": ...} */}}
{{- define "afdg.merge" -}}
{{- $identities := dict "containers" "name" "initContainers" "name" "volumes" "name" "env" "name"
  "ports" "name" "volumeMounts" "mountPath" }}
{{- $merged := .over }}
{{- if and (kindIs "map" .base) (kindIs "map" .over) }}
  {{- $merged = deepCopy .base }}
  {{- range $name, $value := .over }}
    {{- if kindIs "invalid" $value }}
      {{- $merged = omit $merged $name }}
    {{- else }}
      {{- /* Containers are merged. Other elements are replaced, because a variable with both `value` and
      `valueFrom` would be invalid. */}}
      {{- $field := dict "base" (get $merged $name) "over" $value "identity" (get $identities $name)
        "mergeElements" (has $name (list "containers" "initContainers")) }}
      {{- $_ := set $merged $name (include "afdg.merge" $field | fromJson).merged }}
    {{- end }}
  {{- end }}
{{- else if and .identity (kindIs "slice" .base) (kindIs "slice" .over) }}
  {{- $merged = list }}
  {{- $added := .over }}
  {{- range $element := .base }}
    {{- $result := $element }}
    {{- range $over := $.over }}
      {{- if eq (get $element $.identity) (get $over $.identity) }}
        {{- $added = without $added $over }}
        {{- $result = $over }}
        {{- if $.mergeElements }}
          {{- $result = (include "afdg.merge" (dict "base" $element "over" $over) | fromJson).merged }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- $merged = append $merged $result }}
  {{- end }}
  {{- $merged = concat $merged $added }}
{{- end }}
{{- dict "merged" $merged | toJson }}
{{- end }}

{{/* Metadata of a server's pod. A changed configuration restarts the pod. */}}
{{- define "afdg.podMetadata" -}}
labels:
  {{- include "afdg.podLabels" . | nindent 2 }}
annotations:
  checksum/config: {{ include (printf "afdg.config.%s" .role) .root | sha256sum }}
{{- end }}

{{- define "afdg.podSecurity" -}}
# No server uses the Kubernetes API.
automountServiceAccountToken: false
# Otherwise, Kubernetes adds variables such as AFDG_EXTENSION_PORT, which look like afdg's settings.
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{- define "afdg.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Keeps pods of one role on different machines. Two members of a Raft group on one machine would cost the
majority if the machine fails. */}}
{{- define "afdg.separateMachines" -}}
affinity:
  podAntiAffinity:
    {{- if .root.Values.separateMachines }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            {{- include "afdg.selector" . | nindent 12 }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- include "afdg.selector" . | nindent 14 }}
    {{- end }}
{{- end }}

{{/* Spreads pods of one role over zones or machines: (dict ... "over" "topology.kubernetes.io/zone") */}}
{{- define "afdg.spread" -}}
- topologyKey: {{ .over }}
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels:
      {{- include "afdg.selector" . | nindent 6 }}
{{- end }}

{{/* For `kubectl exec POD -- afdg status`. Servers don't read it. */}}
{{- define "afdg.endpointVariable" -}}
- name: AFDG_ENDPOINT
  value: {{ include "afdg.endpoint" . }}
{{- end }}

{{- define "afdg.tokenVariables" -}}
- name: AFDG_PEER_TOKEN
  valueFrom:
    secretKeyRef:
      name: {{ include "afdg.peerTokenSecret" . }}
      key: token
# Set only while the token is being changed: see "Changing the peer token" in docs/operate/security.md.
- name: AFDG_PEER_TOKEN_ACCEPTED
  valueFrom:
    secretKeyRef:
      name: {{ include "afdg.peerTokenSecret" . }}
      key: accepted
      optional: true
- name: AFDG_METRICS_TOKEN
  valueFrom:
    secretKeyRef:
      name: {{ include "afdg.metricsTokenSecret" . }}
      key: token
{{- end }}

{{/* Probes of a server. `startupSeconds` is the time limit for a start, which may replay the log after a crash.
The other probes begin afterwards. */}}
{{- define "afdg.probes" -}}
startupProbe:
  grpc:
    port: 7500
    service: liveness
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: {{ div .startupSeconds 2 }}
livenessProbe:
  grpc:
    port: 7500
    service: liveness
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  grpc:
    port: 7500
    service: readiness
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 2
{{- end }}
