{{/*
Helm's conventional name for a release's objects. APISIX's chart calls the template by this name. Template names are
global, so it must also give the conventional result for any other chart.
*/}}
{{- define "common.names.fullname" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $derived := contains $chart .Release.Name | ternary .Release.Name (print .Release.Name "-" $chart) -}}
{{- .Values.fullnameOverride | default $derived | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "quorate.name" -}}
{{- include "common.names.fullname" . -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The pods of every version of Bitnami's chart have these labels too, so the StatefulSet can adopt them. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* An object's metadata. Takes root, and optionally name or suffix, labels and annotations. */}}
{{- define "quorate.metadata" -}}
{{- $root := .root -}}
{{- $helm := dict "app.kubernetes.io/managed-by" $root.Release.Service -}}
metadata:
  name: {{ .name | default (print (include "quorate.name" $root) (.suffix | default "")) | quote }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    {{- include "quorate.merge" (list $root (include "quorate.selector" $root) $helm .labels $root.Values.commonLabels) | nindent 4 }}
  {{- with include "quorate.merge" (list $root .annotations $root.Values.commonAnnotations) }}
  annotations: {{- nindent 4 . }}
  {{- end }}
{{- end -}}

{{- define "quorate.image" -}}
{{- $image := .Values.image -}}
{{- list (.Values.global.imageRegistry | default $image.registry) $image.repository | compact | join "/" -}}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ include "quorate.text" ($image.tag | default .Chart.AppVersion) }}{{ end -}}
{{- end -}}

{{- define "quorate.servicePort" -}}
{{- .Values.service.port | default .Values.service.ports.client -}}
{{- end -}}

{{/* A scalar as text. Helm reads numbers in a values file as floats, and would print 1000000 as 1e+06. */}}
{{- define "quorate.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ toJson . }}{{ end -}}
{{- end -}}
