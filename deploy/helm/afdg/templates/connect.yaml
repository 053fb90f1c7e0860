{{- if (.Values.connect).enabled }}
{{- $connect := include "afdg.connectValues" . | fromJson }}
{{- if not (.Values.extension.kafka).enabled }}
{{- fail "Connect uses the Kafka port: set extension.kafka.enabled" }}
{{- end }}
{{- if not (and ($connect.image).repository (or $connect.image.tag $connect.image.digest)) }}
{{- fail "Connect needs an image: set connect.image.repository, and connect.image.tag or connect.image.digest" }}
{{- end }}
{{- if ne (get ($connect.properties | default dict) "connect.protocol" | default "sessioned" | toString | lower) "sessioned" }}
{{- fail "only the protocol `sessioned` authenticates requests between Connect's workers: remove connect.protocol from connect.properties" }}
{{- end }}
{{- $role := dict "root" . "role" "connect" "values" $connect }}
{{- $name := printf "%s-connect" (include "afdg.fullname" .) }}
# REST has no TLS, so this service is never reachable from outside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  selector:
    {{- include "afdg.selector" $role | nindent 4 }}
  ports:
    - name: rest
      port: 8083
      targetPort: rest
      appProtocol: http
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
data:
  {{- include "afdg.config.connect" . | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  replicas: {{ $connect.replicas }}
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
{{- if .Values.networkPolicy.enabled }}
---
# Workers forward requests to each other.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "afdg.selector" $role | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "afdg.selector" $role | nindent 14 }}
        {{- with $connect.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - port: rest
{{- end }}
{{- end }}

{{- define "afdg.pod.connect" -}}
{{- $connect := include "afdg.connectValues" . | fromJson }}
{{- $role := dict "root" . "role" "connect" }}
metadata:
  {{- include "afdg.podMetadata" $role | nindent 2 }}
spec:
  serviceAccountName: {{ include "afdg.fullname" . }}
  {{- include "afdg.podSecurity" . | nindent 2 }}
  terminationGracePeriodSeconds: 60
  topologySpreadConstraints:
    {{- include "afdg.spread" (merge (dict "over" "kubernetes.io/hostname") $role) | nindent 4 }}
    {{- include "afdg.spread" (merge (dict "over" "topology.kubernetes.io/zone") $role) | nindent 4 }}
  {{- if $connect.nearExtensions }}
  affinity:
    podAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 50
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "afdg.selector" (dict "root" . "role" "extension") | nindent 16 }}
  {{- end }}
  containers:
    - name: worker
      image: {{ include "afdg.image" (dict "image" $connect.image) }}
      imagePullPolicy: {{ $connect.image.pullPolicy | default "IfNotPresent" }}
      command: {{ concat (list "sh" "/etc/connect/start.sh") ($connect.command | default list) | toJson }}
      env:
        - name: WORKER_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: REST_TOKEN
          valueFrom:
            secretKeyRef:
              name: {{ include "afdg.connectRestTokenSecret" . }}
              key: token
        {{- $keys := dict }}
        {{- if include "afdg.clientsUseTls" . }}
        {{- $keys = dict "GRID_AUTHORITY" "ca.crt" }}
        {{- if not $connect.tokenSecret }}
        {{- $keys = merge $keys (dict "GRID_CERTIFICATE" "tls.crt" "GRID_KEY" "tls.key") }}
        {{- end }}
        {{- end }}
        {{- range $variable, $key := $keys }}
        - name: {{ $variable }}
          valueFrom:
            secretKeyRef:
              name: {{ include "afdg.tlsSecret" $role }}
              key: {{ $key }}
        {{- end }}
        {{- with $connect.tokenSecret }}
        - name: GRID_TOKEN
          valueFrom:
            secretKeyRef:
              name: {{ . }}
              key: token
        {{- end }}
      {{- with $connect.environmentSecret }}
      envFrom:
        - secretRef:
            name: {{ . }}
      {{- end }}
      ports:
        - name: rest
          containerPort: 8083
      {{- $probe := dict "command" (list "bash" "-c" (include "afdg.connectProbe" .)) | toJson }}
      # The start scans all plugins. /health responds after at most 10 s, and fails if the worker is stuck.
      startupProbe:
        exec: {{ $probe }}
        periodSeconds: 5
        timeoutSeconds: 15
        failureThreshold: 120
      livenessProbe:
        exec: {{ $probe }}
        periodSeconds: 20
        timeoutSeconds: 15
        failureThreshold: 15
      readinessProbe:
        exec: {{ $probe }}
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 3
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        {{- toYaml $connect.resources | nindent 8 }}
      {{- include "afdg.containerSecurity" . | nindent 6 }}
      volumeMounts:
        - name: config
          mountPath: /etc/connect
          readOnly: true
        # For the file with the password of REST, and the libraries for compression that Java unpacks.
        - name: tmp
          mountPath: /tmp
  volumes:
    - name: config
      configMap:
        name: {{ include "afdg.fullname" . }}-connect
    - name: tmp
      emptyDir: {}
{{- end }}
