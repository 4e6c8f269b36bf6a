{{- /* The list is not in the pod template, so scaling restarts no member. Each start of a container reads it again. */}}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}
{{- $pod := printf "%s-%d" (include "quorate.name" $) . }}
{{- $members = append $members (print $pod "=" (include "quorate.peerUrl" $ | replace "$(MY_POD_NAME)" $pod)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (dict "root" . "suffix" "-members") }}
data:
  initial-cluster: {{ join "," $members | quote }}
