{{- if include "quorate.on" (list . "pdb.create") -}}
{{- $minimum := include "quorate.text" .Values.pdb.minAvailable -}}
{{- $maximum := include "quorate.text" .Values.pdb.maxUnavailable -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  {{- if and .Values.pdb.minAvailable (not $maximum) }}
  minAvailable: {{ $minimum }}
  {{- else }}
  maxUnavailable: {{ $maximum | default 1 }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
    # The pod that Bitnami's hook leaves behind would block all evictions. Members from its older charts have no component.
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: NotIn, values: [etcd-pre-upgrade-job]}
{{- end }}
