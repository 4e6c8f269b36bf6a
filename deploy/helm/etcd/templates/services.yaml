{{- $service := .Values.service }}
{{- $onNodes := ne $service.type "ClusterIP" }}
{{- $metrics := $service.metricsPortNameOverride | default "metrics" }}
{{- if include "quorate.on" (list . "service.enabled" true) }}
apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "annotations" $service.annotations) }}
spec:
  type: {{ $service.type }}
  {{- $fields := pick $service "clusterIP" "externalIPs" "loadBalancerIP" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- $fields = merge $fields (pick $service "loadBalancerClass" "loadBalancerSourceRanges") }}
  {{- end }}
  {{- range $field, $value := $fields }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- with and $onNodes $service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: {{ $service.clientPortNameOverride | default "client" }}
      port: {{ include "quorate.servicePort" . }}
      targetPort: client
      {{- with and $onNodes (or $service.nodePorts.clientPort $service.nodePorts.client) }}
      nodePort: {{ . }}
      {{- end }}
    {{- if include "quorate.on" (list . "metrics.useSeparateEndpoint") }}
    - name: {{ $metrics }}
      port: {{ $service.ports.metrics | default 9090 }}
      targetPort: metrics
      {{- with and $onNodes $service.nodePorts.metrics }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- include "quorate.expand" (list . $service.extraPorts) | nindent 4 }}
{{- end }}
---
apiVersion: v1
kind: Service
{{ include "quorate.metadata" (dict "root" . "suffix" "-headless" "annotations" ($service.headless).annotations) }}
spec:
  clusterIP: None
  # Members must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- range $port, $number := dict "client" 2379 "peer" 2380 }}
    {{- /* Discovery through SRV records expects the suffix on a port with TLS. */}}
    {{- $suffix := eq (get (include "quorate.tls" $ | fromYaml) $port).scheme "https" | ternary "-ssl" "" }}
    {{- $override := get $service (print $port "PortNameOverride") }}
    - {name: {{ if $override }}{{ $override }}{{ $suffix }}{{ else }}{{ $port }}{{ end }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
    - {name: {{ $metrics }}, port: 2381, targetPort: metrics}
