{{/* Not empty if the pods must leave their user and group IDs to OpenShift. */}}
{{- define "quorate.platformAssignsIds" -}}
{{- $mode := ((.Values.global.compatibility).openshift).adaptSecurityContext | default "" -}}
{{- $openshift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if or (eq $mode "force") (and $openshift (eq $mode "auto")) }}true
{{- else if and $openshift (not $mode) -}}
{{- /* IDs that the user has chosen stay, and so do those of a running release, because they own its files. */ -}}
{{- $chosen := false -}}
{{- range list .Values.podSecurityContext .Values.containerSecurityContext -}}
{{- range pick (. | default dict) "runAsUser" "runAsGroup" "fsGroup" }}{{ $chosen = or $chosen (not (has (include "quorate.text" .) (list "" "1001"))) }}{{ end -}}
{{- end -}}
{{- $name := include "quorate.name" . -}}
{{- $running := ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).template | default (lookup "v1" "Pod" .Release.Namespace (print $name "-0")) -}}
{{- if not (or $chosen (eq (dig "spec" "securityContext" "fsGroup" "" $running | toString) "1001")) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* A security context as YAML, unless it is off. Takes a list: the root and the name of the value. */}}
{{- define "quorate.securityContext" -}}
{{- $root := first . -}}
{{- if include "quorate.on" (list $root (print (last .) ".enabled")) -}}
{{- $context := include "quorate.fields" (get $root.Values (last .)) | fromYaml -}}
{{- if include "quorate.platformAssignsIds" $root -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if not $context.seLinuxOptions }}{{ $context = omit $context "seLinuxOptions" }}{{ end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}
{{- end -}}

{{/* The member's resources. The backup agent raises the default request only without a limit, which it could exceed. */}}
{{- define "quorate.resources" -}}
{{- $resources := .Values.resources | default dict | deepCopy -}}
{{- if eq (toString ($resources.requests).memory) "auto" -}}
{{- $isLarge := and (not (empty .Values.backup.url)) (empty ($resources.limits).memory) -}}
{{- $_ := set $resources.requests "memory" (ternary "256Mi" "128Mi" $isLarge) -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}

{{/* The init container that gives the volume to the member's user, as a YAML list. Empty if it is not wanted. */}}
{{- define "quorate.volumePermissions" -}}
{{- if and (include "quorate.on" (list . "volumePermissions.enabled")) (include "quorate.on" (list . "persistence.enabled")) -}}
{{- /* The image's own user and group, unless a security context names others. */ -}}
{{- $ids := dict "runAsUser" 10001 "runAsGroup" 10001 -}}
{{- range list "podSecurityContext" "containerSecurityContext" -}}
{{- range $key, $id := include "quorate.securityContext" (list $ .) | fromYaml }}{{ $_ := set $ids $key $id }}{{ end -}}
{{- end -}}
- name: volume-permissions
  image: {{ include "quorate.image" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  command: [chown, -R, "{{ int $ids.runAsUser }}:{{ int ($ids.fsGroup | default $ids.runAsGroup) }}", /var/lib/etcd]
  resources: {{ .Values.volumePermissions.resources | default (include "quorate.resources" . | fromYaml) | toJson }}
  securityContext:
    runAsUser: 0
    runAsNonRoot: false
    readOnlyRootFilesystem: true
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE]}
  volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
{{- end -}}
{{- end -}}

{{/* The pods' affinity from the presets, as YAML. */}}
{{- define "quorate.affinity" -}}
{{- $members := dict "matchLabels" (include "quorate.selector" . | fromYaml) | toJson -}}
{{- with .Values.podAntiAffinityPreset }}
podAntiAffinity:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - topologyKey: kubernetes.io/hostname
      labelSelector: {{ $members }}
  {{- end }}
  preferredDuringSchedulingIgnoredDuringExecution:
    {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
    - weight: {{ $weight }}
      podAffinityTerm:
        topologyKey: {{ $key }}
        labelSelector: {{ $members }}
    {{- end }}
{{- end }}
{{- with and (.Values.nodeAffinityPreset).type .Values.nodeAffinityPreset }}
{{- $key := required "nodeAffinityPreset.type needs nodeAffinityPreset.key." .key }}
{{- $values := list }}
{{- range kindIs "slice" .values | ternary .values (list .values) }}
{{- if not (kindIs "invalid" .) }}{{ $values = append $values (include "quorate.text" .) }}{{ end }}
{{- end }}
{{- $term := dict "matchExpressions" (list (dict "key" $key "operator" "In" "values" $values)) | toJson }}
nodeAffinity:
  {{- if eq .type "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ $term }}]}
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {{ $term }}}]
  {{- end }}
{{- end }}
{{- end -}}
