{{- if .Values.pdb.create -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
