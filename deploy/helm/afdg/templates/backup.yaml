{{- if (.Values.backup).enabled }}
{{- $backup := include "afdg.backupValues" . | fromJson }}
{{- if eq (empty $backup.location) (empty $backup.existingClaim) }}
{{- fail "backups need one place: set either backup.location or backup.existingClaim" }}
{{- end }}
{{- $create := list "backup" "create" "--endpoint" (include "afdg.endpoint" .) }}
{{- $pod := include "afdg.commandTemplate" (dict "root" . "role" "backup" "arguments" $create
  "additions" (include "afdg.backupAdditions" $backup | fromYaml) "podTemplate" $backup.podTemplate) | fromYaml }}
{{- /* The image needs no shell, so each step is a copy of the container. A step runs only if the earlier ones have
succeeded: old backups are deleted only after the new one was read back. */}}
{{- $container := first $pod.spec.containers }}
{{- $prune := list "backup" "prune" "--keep" (int $backup.keep | toString) }}
{{- $steps := list (set (deepCopy $container) "name" "create")
  (merge (dict "name" "verify" "args" (list "backup" "verify")) $container) }}
{{- $_ := set $pod.spec "initContainers" (concat ($pod.spec.initContainers | default list) $steps) }}
{{- $_ := set $pod.spec "containers" (prepend (rest $pod.spec.containers)
  (merge (dict "name" "prune" "args" $prune) $container)) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "afdg.fullname" . }}-backup
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "afdg.labels" (dict "root" . "role" "backup") | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that hangs would otherwise prevent all later ones.
      activeDeadlineSeconds: {{ mul $backup.timeoutHours 3600 }}
      template:
        {{- toYaml $pod | nindent 8 }}
{{- end }}

{{/* The values of backups, as JSON. With `helm upgrade --reuse-values`, they lack the defaults of values.yaml. */}}
{{- define "afdg.backupValues" -}}
{{- $defaults := dict "schedule" "0 3 * * *" "keep" 30 "timeoutHours" 12 "alertAfterHours" 36 }}
{{- merge (omit .Values.backup "podTemplate") $defaults (pick .Values.backup "podTemplate") | toJson }}
{{- end }}

{{/* What the pod of a backup needs besides that of any command. */}}
{{- define "afdg.backupAdditions" -}}
spec:
  containers:
    - name: afdg
      env:
        - name: AFDG_BACKUPS
          {{- /* Not the volume's root, which may contain lost+found. */}}
          value: {{ .location | default "/var/backups/afdg/backups" | quote }}
        {{- if .keySecret }}
        - name: AFDG_BACKUP_KEY_FILE
          value: /run/afdg-backup/key
        {{- end }}
      {{- with .environmentSecret }}
      envFrom:
        - secretRef:
            name: {{ . }}
      {{- end }}
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {cpu: "2", memory: 2Gi}
      {{- if or .keySecret .existingClaim }}
      volumeMounts:
        {{- if .keySecret }}
        - {name: backup-key, mountPath: /run/afdg-backup, readOnly: true}
        {{- end }}
        {{- if .existingClaim }}
        - {name: backups, mountPath: /var/backups/afdg}
        {{- end }}
  volumes:
    {{- with .keySecret }}
    - name: backup-key
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
    {{- with .existingClaim }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ . }}
    {{- end }}
      {{- end }}
{{- end }}

{{/* A group of alerts. The servers don't know whether a backup was stored, so the metrics are those of
kube-state-metrics. */}}
{{- define "afdg.backupAlerts" -}}
{{- $hours := int (include "afdg.backupValues" . | fromJson).alertAfterHours }}
{{- $name := printf "%s-backup" (include "afdg.fullname" .) }}
{{- $job := printf "{namespace=%q, cronjob=%q}" .Release.Namespace $name }}
name: afdg-backups
rules:
  - alert: AfdgBackupTooOld
    expr: >-
      time() - max by (namespace, cronjob) (kube_cronjob_status_last_successful_time{{ $job }}
      or on (namespace, cronjob) kube_cronjob_created{{ $job }}) > {{ $hours }} * 3600
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The job {{ $name }} has stored no backup for {{ "{{ $value | humanizeDuration }}" }}.
  - alert: AfdgBackupAgeUnknown
    expr: absent(kube_cronjob_created{{ $job }})
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: Prometheus has no metrics of the job {{ $name }}, so failed backups would cause no alert.
{{- end }}
