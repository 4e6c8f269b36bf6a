{{- if include "quorate.on" (list . "networkPolicy.enabled") -}}
{{- $policy := .Values.networkPolicy -}}
{{- $members := dict "matchLabels" (include "quorate.selector" . | fromYaml) | toJson -}}
{{- $scraped := or (include "quorate.on" (list . "metrics.enabled" true)) (include "quorate.on" (list . "metrics.serviceMonitor.enabled")) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "quorate.metadata" (dict "root" .) }}
spec:
  podSelector: {{ $members }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector: {{ $members }}
    - ports: [{port: 2379}{{ if not $scraped }}, {port: 2381}{{ end }}]
      {{- if not (include "quorate.on" (list . "networkPolicy.allowExternal")) }}
      from:
        - podSelector:
            matchLabels:
              {{ include "quorate.name" . }}-client: "true"
        {{- with include "quorate.merge" (list . $policy.ingressNSMatchLabels) }}
        - namespaceSelector:
            matchLabels: {{- nindent 14 . }}
          {{- with include "quorate.merge" (list $ $policy.ingressNSPodMatchLabels) }}
          podSelector:
            matchLabels: {{- nindent 14 . }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- if $scraped }}
    - ports: [{port: 2381}]
    {{- end }}
    {{- include "quorate.expand" (list . $policy.extraIngress) | nindent 4 }}
  egress:
    {{- if include "quorate.on" (list . "networkPolicy.allowExternalEgress" true) }}
    - {}
    {{- else }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{port: 2379}, {port: 2380}]
      to:
        - podSelector: {{ $members }}
    {{- include "quorate.expand" (list . $policy.extraEgress) | nindent 4 }}
    {{- end }}
{{- end }}
