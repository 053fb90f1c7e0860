{{/* Deployed code: the apps of `afdg deploy`. */}}

{{/* The values `regionNode.apps` as JSON. With `helm upgrade --reuse-values`, they may lack their defaults. */}}
{{- define "afdg.apps" -}}
{{- $given := .Values.regionNode.apps | default dict }}
{{- $apps := dict "keys" ($given.keys | default list) "memoryMib" ($given.memoryMib | default 2048) }}
{{- $_ := set $apps "secret" ($given.existingSecret | default (printf "%s-app-secrets" (include "afdg.fullname" .))) }}
{{- $_ := set $apps "checkImage" (dig "checkImage" true $given) }}
{{- toJson $apps }}
{{- end }}

{{/* The part of a region node's pod template that apps need. It has neither keys nor secrets, so their changes replace no pod.
The secret is optional, so that it can be created later. */}}
{{- define "afdg.appPod" -}}
{{- $apps := include "afdg.apps" . | fromJson }}
spec:
  containers:
    - name: region-node
      env:
        - {name: AFDG_DEPLOY_KEYS, value: /etc/afdg/deploy_keys}
        - {name: AFDG_APP_SECRETS, value: /etc/afdg-app-secrets}
        - {name: AFDG_APP_MEMORY_MIB, value: "{{ int $apps.memoryMib }}"}
      volumeMounts:
        - {name: app-secrets, mountPath: /etc/afdg-app-secrets, readOnly: true}
  volumes:
    - {name: app-secrets, secret: {secretName: {{ quote $apps.secret }}, optional: true, defaultMode: 288}}
{{- end }}
