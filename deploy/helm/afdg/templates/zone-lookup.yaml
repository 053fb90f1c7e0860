{{- if .Values.zones.lookup.enabled }}
{{- $role := dict "root" . }}
{{- $name := printf "%s-%s-zone-lookup" .Release.Namespace (include "afdg.fullname" .) }}
# Machines belong to no namespace, so this role can't either.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "afdg.labels" $role | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "afdg.fullname" . }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}

{{/* Writes the zone of the pod's machine to /run/afdg/zone. Only this container gets the service account's
token. */}}
{{- define "afdg.zoneLookup.container" -}}
- name: zone-lookup
  image: {{ .Values.zones.lookup.image }}
  command: ["sh", "-c"]
  args:
    - >-
      kubectl get node "$NODE_NAME" --output='jsonpath={.metadata.labels.topology\.kubernetes\.io/zone}'
      >/run/afdg/zone
  env:
    - name: NODE_NAME
      valueFrom:
        fieldRef:
          fieldPath: spec.nodeName
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: 500m, memory: 128Mi}
  {{- include "afdg.containerSecurity" . | nindent 2 }}
  volumeMounts:
    - name: zone
      mountPath: /run/afdg
    - name: service-account
      mountPath: /var/run/secrets/kubernetes.io/serviceaccount
      readOnly: true
{{- end }}

{{- define "afdg.zoneLookup.volumes" -}}
- name: zone
  emptyDir:
    sizeLimit: 1Mi
- name: service-account
  projected:
    sources:
      - serviceAccountToken:
          path: token
      - configMap:
          name: kube-root-ca.crt
          items:
            - key: ca.crt
              path: ca.crt
{{- end }}
