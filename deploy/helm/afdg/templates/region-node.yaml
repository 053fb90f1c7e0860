{{- $role := dict "root" . "role" "region-node" "values" .Values.regionNode }}
{{- $name := printf "%s-region-node" (include "afdg.fullname" .) }}
# Gives each region node its own DNS name. Addresses are published before the nodes are ready, because the
# replicas of a region must connect first.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "afdg.selector" $role | nindent 4 }}
  ports:
    - name: grpc
      port: 7300
      targetPort: grpc
      appProtocol: {{ if eq .Values.tls.mode "off" }}kubernetes.io/h2c{{ else }}https{{ end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
data:
  region-node.toml: |
    {{- include "afdg.config.region-node" . | nindent 4 }}
  {{- with (.Values.regionNode.apps).keys }}
  deploy_keys: |
    {{- join "\n" . | nindent 4 }}
  {{- end }}
---
# A node is identified by its pod's name and by the id in its data folder. Both survive a restart. A pod with
# a new, empty volume joins as a new node.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
  annotations:
    afdg/rollout: {{ include "afdg.rollout" $role }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.regionNode.replicas }}
  # Starts all pods at once, because a single node has no majority after a full stop. Updates still replace
  # one pod at a time.
  podManagementPolicy: Parallel
  # In this time, a node with new code takes over its regions, and ceases to be ready if its handlers are broken.
  minReadySeconds: {{ int (include "afdg.regionNodeValue" (list . "minReadySeconds" 20)) }}
  updateStrategy:
    {{- include "afdg.updateStrategyField" . | nindent 4 }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "afdg.selector" $role | nindent 6 }}
  template:
    {{- include "afdg.podTemplate" $role | nindent 4 }}
  volumeClaimTemplates:
    {{- include "afdg.volumeClaim" .Values.regionNode.storage | nindent 4 }}
---
{{ include "afdg.disruptionBudget" $role }}

{{/* A value of `regionNode` that may be 0, or be missing after `--reuse-values`: (list . "NAME" DEFAULT) */}}
{{- define "afdg.regionNodeValue" -}}
{{ dig (index . 1) (index . 2) (first .).Values.regionNode | int }}
{{- end }}

{{- define "afdg.config.region-node" -}}
# A region node. AFDG_NAME, AFDG_ADVERTISE, AFDG_PEER_TOKEN and the zone come from the pod.
listen = "{{ include "afdg.anyAddress" . }}:7300"
health_listen = "{{ include "afdg.anyAddress" . }}:7500"
data = "/var/lib/afdg"
catalog = [
{{- include "afdg.catalogAddresses" . }}
]
{{- include "afdg.tlsSetting" . }}
{{- include "afdg.settings" .Values.regionNode.settings }}
{{- end }}

{{- define "afdg.pod.region-node" -}}
{{- $template := include "afdg.pod.region-node.base" . }}
{{- if (.Values.regionNode.apps).keys }}
{{- $apps := include "afdg.appPod" . | fromYaml }}
{{- $template = (include "afdg.merge" (dict "base" (fromYaml $template) "over" $apps) | fromJson).merged | toYaml }}
{{- end }}
{{- if or (.Values.regionNode.workers).files (.Values.regionNode.apps).keys }}
{{- $workers := include "afdg.workerPod" (dict "root" . "container" "region-node") | fromYaml }}
{{- $template = (include "afdg.merge" (dict "base" (fromYaml $template) "over" $workers) | fromJson).merged | toYaml }}
{{- end }}
{{- $template }}
{{- end }}

{{- define "afdg.pod.region-node.base" -}}
{{- $role := dict "root" . "role" "region-node" }}
{{- $arguments := concat (list "--config" "/etc/afdg/region-node.toml") (include "afdg.workerArguments" . | fromJsonArray) }}
metadata:
  {{- include "afdg.podMetadata" $role | nindent 2 }}
spec:
  serviceAccountName: {{ include "afdg.fullname" . }}
  {{- include "afdg.podSecurity" . | nindent 2 }}
  {{- $stopWait := int (include "afdg.regionNodeValue" (list . "stopWaitSeconds" 600)) }}
  terminationGracePeriodSeconds: {{ add $stopWait 60 }}
  {{- include "afdg.separateMachines" $role | nindent 2 }}
  topologySpreadConstraints:
    {{- include "afdg.spread" (merge (dict "over" "topology.kubernetes.io/zone") $role) | nindent 4 }}
  {{- if .Values.zones.lookup.enabled }}
  initContainers:
    {{- include "afdg.zoneLookup.container" . | nindent 4 }}
  {{- end }}
  containers:
    - name: region-node
      {{- with .Values.regionNode.image }}
      {{- if .repository }}
      {{- if not (or .tag .digest) }}
      {{- fail "regionNode.image has no version: set regionNode.image.tag or regionNode.image.digest" }}
      {{- end }}
      image: {{ include "afdg.image" (dict "image" .) }}
      imagePullPolicy: {{ .pullPolicy }}
      args: {{ toJson $arguments }}
      {{- else }}
      image: {{ include "afdg.image" (dict "image" $.Values.image "tag" $.Chart.AppVersion) }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args: {{ concat (list "server" "region-node") $arguments | toJson }}
      {{- end }}
      {{- end }}
      env:
        - name: AFDG_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: AFDG_ADVERTISE
          value: $(AFDG_NAME).{{ include "afdg.fullname" . }}-region-node:7300
        # Variables, because earlier programs refuse unknown keys in their file.
        - name: AFDG_STOP_WAIT_MS
          value: {{ mul $stopWait 1000 | quote }}
        {{- if ne (include "afdg.updatePolicy" .) "forced" }}
        - name: AFDG_REVISION
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['controller-revision-hash']
        {{- end }}
        {{- if .Values.zones.lookup.enabled }}
        - name: AFDG_ZONE_FILE
          value: /run/afdg/zone
        {{- else }}
        # The machine's zone. Empty before Kubernetes 1.35, which copies this label to pods.
        - name: AFDG_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        {{- end }}
        {{- include "afdg.tokenVariables" . | nindent 8 }}
        {{- include "afdg.tlsVariables" $role | nindent 8 }}
        {{- include "afdg.endpointVariable" . | nindent 8 }}
      ports:
        - name: grpc
          containerPort: 7300
        - name: health
          containerPort: 7500
      {{- include "afdg.probes" (dict "startupSeconds" 300) | nindent 6 }}
      resources:
        {{- include "afdg.regionNodeResources" . | nindent 8 }}
      {{- include "afdg.containerSecurity" . | nindent 6 }}
      volumeMounts:
        - name: config
          mountPath: /etc/afdg
          readOnly: true
        {{- include "afdg.tlsMounts" $role | nindent 8 }}
        - name: data
          mountPath: /var/lib/afdg
        {{- if .Values.zones.lookup.enabled }}
        - name: zone
          mountPath: /run/afdg
          readOnly: true
        {{- end }}
  volumes:
    - name: config
      configMap:
        name: {{ include "afdg.fullname" . }}-region-node
    {{- include "afdg.tlsVolumes" $role | nindent 4 }}
    {{- if .Values.zones.lookup.enabled }}
    {{- include "afdg.zoneLookup.volumes" . | nindent 4 }}
    {{- end }}
{{- end }}
