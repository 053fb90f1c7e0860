{{- if .Values.networkPolicy.enabled }}
{{- $name := include "afdg.fullname" . }}
# Only the grid's own pods can connect to catalog servers and region nodes. Clients use the extensions.
# The servers also demand the peer token. This policy blocks other pods before they reach the port.
# Health probes come from the pod's own machine, which network policies always allow.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-internal
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" .) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "afdg.selector" (dict "root" .) | nindent 6 }}
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [catalog, region-node]
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "afdg.selector" (dict "root" .) | nindent 14 }}
            matchExpressions:
              - {key: app.kubernetes.io/component, operator: NotIn, values: [connect]}
      ports:
        - port: grpc
    # Health and metrics are open to monitoring in all namespaces. /metrics needs the metrics token.
    - ports:
        - port: health
{{- with .Values.networkPolicy.clients }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-clients
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" $) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "afdg.selector" (dict "root" $ "role" "extension") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        # The jobs, tests, exports and Connect workers of this chart.
        - podSelector:
            matchLabels:
              {{- include "afdg.selector" (dict "root" $) | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      ports:
        - port: grpc
        {{- if ($.Values.extension.console).enabled }}
        - port: console
        {{- end }}
        {{- if ($.Values.extension.http).enabled }}
        - port: http
        {{- end }}
        {{- if ($.Values.extension.kafka).enabled }}
        - port: kafka
        {{- end }}
    - ports:
        - port: health
{{- end }}
{{- end }}
