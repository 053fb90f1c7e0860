{{/* The workers of region nodes, which run agents in Python and TypeScript. */}}

{{/* The values `regionNode.workers` as JSON. With `helm upgrade --reuse-values`, they may lack their defaults. */}}
{{- define "afdg.workers" -}}
{{- $defaults := dict "files" list "count" 1 "memoryMib" 1024 "hangMs" 10000 "temporarySize" "1Gi" }}
{{- merge (deepCopy (.Values.regionNode.workers | default dict)) $defaults | toJson }}
{{- end }}

{{/* The arguments that name the files, as a JSON array. */}}
{{- define "afdg.workerArguments" -}}
{{- $workers := include "afdg.workers" . | fromJson }}
{{- $arguments := list }}
{{- range $workers.files }}
{{- $arguments = append $arguments (print "--worker=" .) }}
{{- end }}
{{- if and $workers.files $workers.proto }}
{{- $arguments = append $arguments (print "--proto=" $workers.proto) }}
{{- end }}
{{- toJson $arguments }}
{{- end }}

{{/* The part of a pod template that a container with workers needs: (dict "root" . "container" "region-node").
The root file system is read-only, but interpreters and libraries write caches and temporary files. */}}
{{- define "afdg.workerPod" -}}
{{- $workers := include "afdg.workers" .root | fromJson }}
spec:
  containers:
    - name: {{ .container }}
      env:
        - {name: AFDG_WORKERS, value: "{{ int $workers.count }}"}
        - {name: AFDG_WORKER_MEMORY_MIB, value: "{{ int $workers.memoryMib }}"}
        - {name: AFDG_WORKER_HANG_MS, value: "{{ int $workers.hangMs }}"}
        - {name: HOME, value: /tmp}
      volumeMounts:
        - {name: temporary, mountPath: /tmp}
  volumes:
    - {name: temporary, emptyDir: {sizeLimit: {{ quote $workers.temporarySize }}}}
{{- end }}

{{/* The resources of a region node's container. Kubernetes kills the whole container at its memory limit, so the memory
of the workers is added to that of the node. Each file has one more worker while another is being replaced. */}}
{{- define "afdg.regionNodeResources" -}}
{{- $workers := include "afdg.workers" . | fromJson }}
{{- $added := mul (len $workers.files) (add1 $workers.count) $workers.memoryMib }}
{{- $apps := include "afdg.apps" . | fromJson }}
{{- if $apps.keys }}
{{- $added = add $added $apps.memoryMib }}
{{- end }}
{{- $resources := deepCopy (.Values.regionNode.resources | default dict) }}
{{- range $amounts := list $resources.requests $resources.limits | compact }}
{{- if and $added $amounts.memory }}
{{- $_ := set $amounts "memory" (printf "%dMi" (add $added (include "afdg.mebibytes" $amounts.memory))) }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}

{{/* Converts a quantity of Kubernetes, such as 1.5Gi, to whole MiB. */}}
{{- define "afdg.mebibytes" -}}
{{- $bytes := include "afdg.bytes" . }}
{{- if not $bytes }}
{{- fail (printf "regionNode.resources has the memory %q, to which that of the workers can't be added: write it like 4Gi" (toString .)) }}
{{- end }}
{{- divf $bytes 1048576 | ceil | int64 }}
{{- end }}
