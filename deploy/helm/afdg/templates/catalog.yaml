{{- $role := dict "root" . "role" "catalog" "values" .Values.catalog }}
{{- $name := printf "%s-catalog" (include "afdg.fullname" .) }}
# Gives each catalog server its own DNS name. Addresses are published before the servers are ready, because no
# server is ready until a majority is connected.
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
      port: 7100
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
  catalog.toml: |
    {{- include "afdg.config.catalog" . | nindent 4 }}
---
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
  replicas: {{ .Values.catalog.replicas }}
  # Starts all pods at once, because a single server never becomes ready after a full stop. Updates still
  # replace one pod at a time.
  podManagementPolicy: Parallel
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
    {{- include "afdg.volumeClaim" .Values.catalog.storage | nindent 4 }}
---
{{ include "afdg.disruptionBudget" $role }}

{{- define "afdg.config.catalog" -}}
# A catalog server. Its id is AFDG_POD_INDEX + 1. AFDG_ADVERTISE and AFDG_PEER_TOKEN come from the pod.
listen = "{{ include "afdg.anyAddress" . }}:7100"
health_listen = "{{ include "afdg.anyAddress" . }}:7500"
data = "/var/lib/afdg"
{{- include "afdg.tlsSetting" . }}
{{- include "afdg.settings" .Values.catalog.settings }}

# The servers that create the cluster: id = address. Others join it.
[peers]
{{- $name := printf "%s-catalog" (include "afdg.fullname" .) }}
{{- range until (int .Values.catalog.initialServers) }}
{{ add1 . }} = "{{ $name }}-{{ . }}.{{ $name }}:7100"
{{- end }}

# Read only when the cluster is created. Regions are placed once `nodes` region nodes are live.
[bootstrap]
{{- with int .Values.bootstrap.regions }}
regions = {{ . }}
{{- end }}
replicas = {{ int .Values.bootstrap.replicas }}
nodes = {{ int .Values.bootstrap.nodes }}
{{- end }}

{{- define "afdg.pod.catalog" -}}
{{- $role := dict "root" . "role" "catalog" }}
metadata:
  {{- include "afdg.podMetadata" $role | nindent 2 }}
spec:
  serviceAccountName: {{ include "afdg.fullname" . }}
  {{- include "afdg.podSecurity" . | nindent 2 }}
  terminationGracePeriodSeconds: 60
  {{- include "afdg.separateMachines" $role | nindent 2 }}
  topologySpreadConstraints:
    {{- include "afdg.spread" (merge (dict "over" "topology.kubernetes.io/zone") $role) | nindent 4 }}
  containers:
    - name: catalog
      image: {{ include "afdg.image" (dict "image" .Values.image "tag" .Chart.AppVersion) }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["server", "catalog", "--config", "/etc/afdg/catalog.toml"]
      env:
        # The index starts at 0, and the servers' ids start at 1.
        - name: AFDG_POD_INDEX
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        # With this address, a server that is not in `peers` joins the cluster.
        - name: AFDG_ADVERTISE
          value: $(POD_NAME).{{ include "afdg.fullname" . }}-catalog:7100
        {{- include "afdg.bootstrapVariables" . | nindent 8 }}
        {{- include "afdg.tokenVariables" . | nindent 8 }}
        {{- include "afdg.tlsVariables" $role | nindent 8 }}
        {{- include "afdg.endpointVariable" . | nindent 8 }}
      ports:
        - name: grpc
          containerPort: 7100
        - name: health
          containerPort: 7500
      {{- include "afdg.probes" (dict "startupSeconds" 300) | nindent 6 }}
      resources:
        {{- toYaml .Values.catalog.resources | nindent 8 }}
      {{- include "afdg.containerSecurity" . | nindent 6 }}
      volumeMounts:
        - name: config
          mountPath: /etc/afdg
          readOnly: true
        {{- include "afdg.tlsMounts" $role | nindent 8 }}
        - name: data
          mountPath: /var/lib/afdg
  volumes:
    - name: config
      configMap:
        name: {{ include "afdg.fullname" . }}-catalog
    {{- include "afdg.tlsVolumes" $role | nindent 4 }}
{{- end }}
