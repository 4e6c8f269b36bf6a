{{- if include "quorate.on" (list . "serviceAccount.create") -}}
{{- $account := .Values.serviceAccount -}}
apiVersion: v1
kind: ServiceAccount
{{ include "quorate.metadata" (dict "root" . "name" $account.name "labels" $account.labels "annotations" $account.annotations) }}
automountServiceAccountToken: {{ include "quorate.on" (list . "serviceAccount.automountServiceAccountToken") | default false }}
{{- end }}
