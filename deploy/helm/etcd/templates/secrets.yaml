{{- /* The volumes outlive the release, so the password that opens them must too. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" }}
{{- $stored := include "quorate.storedPassword" . }}
{{- if and (include "quorate.password" .) (not .Values.auth.rbac.existingSecret) }}
{{- $given := include "quorate.text" .Values.auth.rbac.rootPassword | b64enc }}
{{- if and $stored $given (ne $stored $given) }}
{{- fail (printf "auth.rbac.rootPassword differs from the password in the Secret %s, and Helm cannot change it in etcd. See \"Authentication\" in docs/deploy/helm.md." (include "quorate.name" .)) }}
{{- end }}
apiVersion: v1
kind: Secret
{{ include "quorate.metadata" (dict "root" . "annotations" $keep) }}
data:
  etcd-root-password: {{ coalesce $stored $given (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- /* Helm would delete an inherited JWT key that the chart no longer lists. */}}
{{- with and (not .Values.auth.token.privateKey.existingSecret) (include "quorate.tokenSecret" .) }}
---
apiVersion: v1
kind: Secret
{{ include "quorate.metadata" (dict "root" $ "name" .) }}
data: {{- (lookup "v1" "Secret" $.Release.Namespace .).data | toYaml | nindent 2 }}
{{- end }}
