{{- /* Relations between values, which the schema can't express. */}}
{{- $replicas := int .Values.bootstrap.replicas }}
{{- $nodes := int .Values.bootstrap.nodes }}
{{- if gt $replicas $nodes }}
{{- fail (printf "bootstrap.replicas is %d, but bootstrap.nodes is only %d: a node holds one replica of a region"
  $replicas $nodes) }}
{{- end }}
{{- if and .Values.tls.clientSecret (not .Values.tls.clients) }}
{{- fail "tls.clientSecret has a certificate for clients, but with tls.clients: false, clients connect without TLS" }}
{{- end }}
{{- $service := .Values.extension.service }}
{{- if and $service.loadBalancerClass (ne $service.type "LoadBalancer") }}
{{- fail "extension.service.loadBalancerClass needs extension.service.type: LoadBalancer" }}
{{- end }}
{{- if and $service.externalTrafficPolicy (eq $service.type "ClusterIP") }}
{{- fail "extension.service.externalTrafficPolicy needs extension.service.type: LoadBalancer or NodePort" }}
{{- end }}
{{- range $name, $_ := .Values.commonLabels }}
{{- if regexMatch `^(app\.kubernetes\.io/(name|instance|component|part-of|version|managed-by)|helm\.sh/chart)$` $name }}
{{- fail (printf "commonLabels has %s, which the chart sets itself" $name) }}
{{- end }}
{{- end }}
{{- $issuer := .Values.tls.issuer }}
{{- $isBuiltIn := eq ($issuer.group | default "cert-manager.io") "cert-manager.io" }}
{{- if and $isBuiltIn (not (has $issuer.kind (list "Issuer" "ClusterIssuer"))) }}
{{- fail (printf "cert-manager has no issuers of the kind %s: for an external issuer, set tls.issuer.group too"
  $issuer.kind) }}
{{- end }}
{{- /* A grid that exists may have fewer servers than it was created with. Without access to the cluster, every rendering
looks like an installation, but the first one needs `regionNode.drain.enabled: false`. */}}
{{- $isNew := .Release.IsInstall }}
{{- if and $isNew (include "afdg.seesCluster" .) }}
{{- $volume := printf "data-%s-catalog-0" (include "afdg.fullname" .) }}
{{- $isNew = not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $volume) }}
{{- else if .Values.regionNode.drain.enabled }}
{{- $isNew = false }}
{{- end }}
{{- $lacksReplicas := and .Release.IsInstall (gt $replicas (int .Values.regionNode.replicas)) }}
{{- if and (or $isNew $lacksReplicas) (gt $nodes (int .Values.regionNode.replicas)) }}
{{- fail (printf
  "bootstrap.nodes is %d, but regionNode.replicas is only %v: the grid would wait forever for more nodes"
  $nodes .Values.regionNode.replicas) }}
{{- end }}
{{- $servers := int .Values.catalog.initialServers }}
{{- if and $isNew (gt $servers (int .Values.catalog.replicas)) }}
{{- fail (printf
  "catalog.initialServers is %d, but catalog.replicas is only %v: the grid would wait forever for more servers"
  $servers .Values.catalog.replicas) }}
{{- end }}
