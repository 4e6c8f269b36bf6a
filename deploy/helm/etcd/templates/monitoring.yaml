{{- if include "quorate.on" (list . "metrics.serviceMonitor.enabled") }}
{{- $metadata := include "quorate.metadata" (dict "root" . "labels" .Values.metrics.serviceMonitor.labels) }}
{{- /* The rules and the dashboard need one job for each cluster, with "etcd" in its name. */}}
{{- $job := printf "etcd/%s/%s" .Release.Namespace (include "quorate.name" .) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ $metadata }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    - port: {{ .Values.service.metricsPortNameOverride | default "metrics" }}
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        {{- if include "quorate.on" (list . "metrics.useSeparateEndpoint") }}
        # Both Services have the port, and each member must be scraped once.
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: {{ include "quorate.name" . }}-headless}
        {{- end }}
---
{{- /* Restrict every rule to this release, so that several releases do not repeat each other's alerts. */}}
{{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- range $rules.groups }}
{{- range .rules }}
{{- /* The members run the backup agent, so the clause about a separate agent's job does not apply. */}}
{{- $expr := regexReplaceAll `\s+or\s+.*quorate-backup.*` .expr "" }}
{{- $selected := regexReplaceAll `\b(quorate_backup_\w+)\b([^{]|$)` $expr `${1}{job=~".*etcd.*"}${2}` }}
{{- $_ := set . "expr" (regexReplaceAll `job=~"[^"]*"` $selected (printf "job=%q" $job)) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ $metadata }}
spec: {{- toYaml $rules | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (dict "root" . "suffix" "-dashboard" "labels" (dict "grafana_dashboard" "1")) }}
data:
  quorate.json: {{ .Files.Get "files/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
