{{- $role := dict "root" . "role" "extension" "values" .Values.extension }}
{{- $name := printf "%s-extension" (include "afdg.fullname" .) }}
# The address for clients. A gRPC client keeps one connection, so this service balances clients, not calls.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
  {{- with .Values.extension.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.extension.service.type }}
  {{- with .Values.extension.service.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with .Values.extension.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.extension.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "afdg.selector" $role | nindent 4 }}
  ports:
    - name: grpc
      port: 7400
      targetPort: grpc
      appProtocol: {{ if include "afdg.clientsUseTls" . }}https{{ else }}kubernetes.io/h2c{{ end }}
    {{- if (.Values.extension.http).enabled }}
    - name: http
      port: 7470
      targetPort: http
      appProtocol: {{ if include "afdg.clientsUseTls" . }}https{{ else }}http{{ end }}
    {{- end }}
    {{- if (.Values.extension.kafka).enabled }}
    - name: kafka
      port: 9092
      targetPort: kafka
      appProtocol: tcp
    {{- end }}
---
# For clients that balance calls themselves: its DNS name has the addresses of all extensions that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "afdg.selector" $role | nindent 4 }}
  ports:
    - name: grpc
      port: 7400
      targetPort: grpc
      appProtocol: {{ if include "afdg.clientsUseTls" . }}https{{ else }}kubernetes.io/h2c{{ end }}
{{- if (.Values.extension.console).enabled }}
---
# A separate service, so that a load balancer for clients does not expose the console.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "afdg.fullname" . }}-console
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  selector:
    {{- include "afdg.selector" $role | nindent 4 }}
  ports:
    - name: console
      port: 7480
      targetPort: console
      appProtocol: {{ if include "afdg.clientsUseTls" . }}https{{ else }}http{{ end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
data:
  extension.toml: |
    {{- include "afdg.config.extension" . | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  {{- if not (kindIs "invalid" .Values.extension.replicas) }}
  replicas: {{ .Values.extension.replicas }}
  {{- end }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      {{- include "afdg.selector" $role | nindent 6 }}
  template:
    {{- include "afdg.podTemplate" $role | nindent 4 }}
---
{{ include "afdg.disruptionBudget" $role }}
{{- with .Values.extension.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- $host := required "extension.ingress.host is missing: set it to the host name that clients use" .host }}
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $host | quote }}]
      secretName: {{ . }}
  {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ $name }}
                port:
                  name: grpc
{{- end }}
{{- end }}

{{- define "afdg.config.extension" -}}
# An extension. AFDG_NAME and AFDG_PEER_TOKEN come from the pod.
listen = "{{ include "afdg.anyAddress" . }}:7400"
health_listen = "{{ include "afdg.anyAddress" . }}:7500"
{{- if (.Values.extension.console).enabled }}
console_listen = "{{ include "afdg.anyAddress" . }}:7480"
{{- /* Not the name without `.svc`: in a namespace such as `dev`, anyone could register it for DNS rebinding. */}}
{{- $console := printf "%s-console.%s.svc" (include "afdg.fullname" .) .Release.Namespace }}
{{- $own := list $console (printf "%s.%s" $console (.Values.clusterDomain | default "cluster.local")) }}
console_hosts = {{ toJson (concat $own (.Values.extension.console.hosts | default list)) }}
{{- end }}
{{- if (.Values.extension.http).enabled }}
http_listen = "{{ include "afdg.anyAddress" . }}:7470"
http_origins = {{ toJson (.Values.extension.http.origins | default list) }}
http_hosts = {{ toJson (.Values.extension.http.hosts | default list) }}
{{- end }}
{{- if (.Values.extension.kafka).enabled }}
{{- $service := printf "%s-extension.%s.svc:9092" (include "afdg.fullname" .) .Release.Namespace }}
kafka_listen = "{{ include "afdg.anyAddress" . }}:9092"
kafka_advertise = {{ .Values.extension.kafka.advertise | default $service | quote }}
kafka_create_topics = {{ .Values.extension.kafka.createTopics | default false }}
{{- end }}
catalog = [
{{- include "afdg.catalogAddresses" . }}
]
{{- include "afdg.tlsSetting" . }}
{{- include "afdg.settings" .Values.extension.settings }}
{{- end }}

{{/* The setting `memory_bytes` for the container's memory limit, which `podTemplate` may have changed. At least the
program's minimum, so that an extension with a lower limit still starts. Nothing if the values have the setting. */}}
{{- define "afdg.extensionMemory" -}}
{{- $values := .Values.extension }}
{{- $base := dict "spec" (dict "containers" (list (dict "name" "extension" "resources" $values.resources))) }}
{{- $pod := (include "afdg.merge" (dict "base" $base "over" ($values.podTemplate | default dict)) | fromJson).merged }}
{{- range ($pod.spec).containers }}
{{- $bytes := include "afdg.bytes" ((.resources).limits).memory }}
{{- if and (eq .name "extension") $bytes (not ($values.settings).memory_bytes) }}
{{- max (int64 $bytes) 536870912 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "afdg.pod.extension" -}}
{{- $role := dict "root" . "role" "extension" }}
metadata:
  {{- include "afdg.podMetadata" $role | nindent 2 }}
spec:
  serviceAccountName: {{ include "afdg.fullname" . }}
  {{- include "afdg.podSecurity" . | nindent 2 }}
  terminationGracePeriodSeconds: 60
  topologySpreadConstraints:
    {{- include "afdg.spread" (merge (dict "over" "kubernetes.io/hostname") $role) | nindent 4 }}
    {{- include "afdg.spread" (merge (dict "over" "topology.kubernetes.io/zone") $role) | nindent 4 }}
  containers:
    - name: extension
      image: {{ include "afdg.image" (dict "image" .Values.image "tag" .Chart.AppVersion) }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["server", "extension", "--config", "/etc/afdg/extension.toml"]
      env:
        # Identifies this extension in the logs of other servers.
        - name: AFDG_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        {{- include "afdg.tokenVariables" . | nindent 8 }}
        {{- include "afdg.tlsVariables" $role | nindent 8 }}
        {{- include "afdg.endpointVariable" . | nindent 8 }}
        {{- with include "afdg.extensionMemory" . }}
        # The container's limit. A variable, because earlier programs refuse unknown keys in their file.
        - name: AFDG_MEMORY_BYTES
          value: {{ quote . }}
        {{- end }}
      ports:
        - name: grpc
          containerPort: 7400
        - name: health
          containerPort: 7500
        {{- if (.Values.extension.console).enabled }}
        - name: console
          containerPort: 7480
        {{- end }}
        {{- if (.Values.extension.http).enabled }}
        - name: http
          containerPort: 7470
        {{- end }}
        {{- if (.Values.extension.kafka).enabled }}
        - name: kafka
          containerPort: 9092
        {{- end }}
      {{- include "afdg.probes" (dict "startupSeconds" 60) | nindent 6 }}
      resources:
        {{- toYaml .Values.extension.resources | nindent 8 }}
      {{- include "afdg.containerSecurity" . | nindent 6 }}
      volumeMounts:
        - name: config
          mountPath: /etc/afdg
          readOnly: true
        {{- include "afdg.tlsMounts" $role | nindent 8 }}
  volumes:
    - name: config
      configMap:
        name: {{ include "afdg.fullname" . }}-extension
    {{- include "afdg.tlsVolumes" $role | nindent 4 }}
{{- end }}
