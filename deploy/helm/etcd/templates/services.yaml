apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "annotations" .Values.service.annotations) }}
spec:
  type: {{ .Values.service.type }}
  {{- range $field, $value := pick .Values.service "clusterIP" "externalIPs" "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: client
      port: {{ include "quorate.servicePort" . }}
      targetPort: client
      {{- with and (ne .Values.service.type "ClusterIP") (or .Values.service.nodePorts.clientPort .Values.service.nodePorts.client) }}
      nodePort: {{ . }}
      {{- end }}
---
apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "suffix" "-headless") }}
spec:
  clusterIP: None
  # Members must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
