{{- range .Values.extraDeploy | default list }}
---
{{ include "quorate.expand" (list $ .) }}
{{- end }}
