{{- if include "quorate.on" (list . "tls.certManager.enabled") }}
{{- $name := include "quorate.name" . }}
{{- if not .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "quorate.metadata" (dict "root" . "suffix" "-self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (dict "root" . "suffix" "-ca") }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h0m0s
  # A renewed CA keeps its key, so the certificates that it has issued stay valid.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "quorate.metadata" (dict "root" . "suffix" "-ca") }}
spec:
  ca: {secretName: {{ $name }}-ca}
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "quorate.metadata" (dict "root" . "suffix" "-tls") }}
spec:
  secretName: {{ $name }}-tls
  privateKey: {algorithm: ECDSA}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ include "quorate.domain" . }}"
    - {{ include "quorate.domain" . }}
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    - localhost
    {{- range .Values.tls.certManager.extraDnsNames | default list }}
    - {{ quote . }}
    {{- end }}
  issuerRef: {{ .Values.tls.certManager.issuerRef | default (dict "name" (print $name "-ca")) | toJson }}
{{- end }}
