{{- range .Values.extraDeploy }}
---
{{ include "quorate.expand" (list $ .) }}
{{- end }}
