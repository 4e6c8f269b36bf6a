{{- if .Values.networkPolicy.enabled -}}
{{- $members := dict "matchLabels" (include "quorate.selector" . | fromYaml) | toJson -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  podSelector: {{ $members }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector: {{ $members }}
    - ports: [{port: 2379}]
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{ include "quorate.name" . }}-client: "true"
      {{- end }}
    - ports: [{port: 2381}]
    {{- with .Values.networkPolicy.extraIngress }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end }}
