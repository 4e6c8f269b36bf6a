{{/* A member's peer URL, with a placeholder that Kubernetes fills in. */}}
{{- define "quorate.peerUrl" -}}
{{ (include "quorate.tls" . | fromYaml).peer.scheme }}://$(MY_POD_NAME).{{ include "quorate.domain" . }}:2380
{{- end -}}

{{/* The container's variables, as a YAML map. They are not flags, because upstream etcd ignores only unknown variables. */}}
{{- define "quorate.settings" -}}
{{- $tls := include "quorate.tls" . | fromYaml -}}
{{- $clientUrl := printf "%s://$(MY_POD_NAME).%s:2379" $tls.client.scheme (include "quorate.domain" .) -}}
ETCD_NAME: $(MY_POD_NAME)
ETCD_DATA_DIR: /var/lib/etcd/data
ETCD_LISTEN_CLIENT_URLS: {{ $tls.client.scheme }}://0.0.0.0:2379
ETCD_LISTEN_PEER_URLS: {{ $tls.peer.scheme }}://0.0.0.0:2380
ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:2381
ETCD_ADVERTISE_CLIENT_URLS: {{ $clientUrl }}
ETCD_INITIAL_ADVERTISE_PEER_URLS: {{ include "quorate.peerUrl" . }}
ETCD_AUTO_MEMBERSHIP: true
ETCD_INITIAL_CLUSTER_STATE: existing
ETCD_AUTOPILOT: {{ include "quorate.on" (list . "autopilot.enabled") | default false }}
ETCD_LIMIT_PREFIX_GROWTH: {{ include "quorate.on" (list . "prefixLimits.enabled") | default false }}
ETCD_AUTO_COMPACTION_MODE: {{ toJson .Values.autoCompactionMode }}
ETCD_AUTO_COMPACTION_RETENTION: {{ toJson .Values.autoCompactionRetention }}
ETCD_LOG_LEVEL: {{ toJson .Values.logLevel }}

{{- range $port, $prefix := dict "client" "ETCD" "peer" "ETCD_PEER" }}
{{- with get $tls $port }}
{{- if .auto }}
{{ $prefix }}_AUTO_TLS: true
{{- else if .secret }}
{{ $prefix }}_CERT_FILE: /etc/etcd/{{ $port }}/{{ .cert }}
{{ $prefix }}_KEY_FILE: /etc/etcd/{{ $port }}/{{ .key }}
{{- end }}
{{- if .verify }}
{{ $prefix }}_TRUSTED_CA_FILE: /etc/etcd/{{ $port }}/{{ .ca }}
{{ $prefix }}_CLIENT_CERT_AUTH: {{ or (eq $port "peer") (include "quorate.on" (list $ "auth.client.enableAuthentication")) false }}
{{- end }}
{{- end }}
{{- end }}
{{- if $tls.peer.verify }}
# The members share one certificate, and no client's has this name. A check of the pod's address would depend on DNS caches.
ETCD_PEER_CERT_ALLOWED_HOSTNAME: {{ include "quorate.name" . }}-0.{{ include "quorate.domain" . }}
ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION: true
{{- end }}

{{- with include "quorate.password" . | fromYaml }}
ETCD_INITIAL_ROOT_PASSWORD_FILE: /etc/etcd/password/{{ .key }}
{{- if not (include "quorate.on" (list $ "usePasswordFiles")) }}
ETCDCTL_USER: root
{{- end }}
{{- end }}
{{- if include "quorate.tokenSecret" . }}
{{- with .Values.auth.token }}
ETCD_AUTH_TOKEN: jwt,priv-key=/etc/etcd/token/{{ .privateKey.filename | default "jwt-token.pem" }},sign-method={{ .signMethod }},ttl={{ .ttl }}
{{- end }}
{{- end }}

{{- if .Values.backup.url }}
ETCD_BACKUP_URL: {{ toJson .Values.backup.url }}
ETCD_BACKUP_RESTORE_IF_EMPTY: {{ include "quorate.on" (list . "backup.restoreIfEmpty") | default false }}
ETCD_BACKUP_KEEP: {{ .Values.backup.keep | default list | join "," | toJson }}
ETCD_BACKUP_RECIPIENT: {{ .Values.backup.recipient | default list | join "," | toJson }}
{{- if and .Values.backup.identitySecret (include "quorate.on" (list . "backup.restoreIfEmpty")) }}
ETCD_BACKUP_IDENTITY: /etc/etcd/identity/backup.key
{{- end }}
{{- end }}

{{- if include "quorate.on" (list . "audit.enabled") }}
ETCD_AUDIT_LOG: /var/lib/etcd/audit.log
ETCD_AUDIT_LOG_MAX_BYTES: {{ toJson .Values.audit.maxBytes }}
ETCD_AUDIT_LOG_RULES: {{ .Values.audit.rules | default list | join "; " | toJson }}
{{- end }}

# For commands that are run with kubectl exec.
ETCDCTL_ENDPOINTS: {{ $clientUrl }}
{{- with $tls.client }}
{{- if .ca }}
ETCDCTL_CACERT: /etc/etcd/client/{{ .ca }}
{{- else if eq .scheme "https" }}
ETCDCTL_INSECURE_SKIP_TLS_VERIFY: true
{{- end }}
{{- if .verify }}
ETCDCTL_CERT: /etc/etcd/client/{{ .cert }}
ETCDCTL_KEY: /etc/etcd/client/{{ .key }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The container's env list. Each name appears once, which server-side apply requires. */}}
{{- define "quorate.env" -}}
{{- $members := dict "name" (print (include "quorate.name" .) "-members") "key" "initial-cluster" -}}
{{- $env := dict "ETCD_INITIAL_CLUSTER" (dict "valueFrom" (dict "configMapKeyRef" $members)) -}}
{{- with and (not (include "quorate.on" (list . "usePasswordFiles"))) (include "quorate.password" . | fromYaml) }}
{{- $_ := set $env "ETCDCTL_PASSWORD" (dict "valueFrom" (dict "secretKeyRef" .)) }}
{{- end }}
{{- range $name, $value := include "quorate.settings" . | fromYaml }}
{{- with include "quorate.text" $value }}{{ $_ := set $env $name (dict "value" .) }}{{ end }}
{{- end }}
{{- range .Values.extraEnvVars | default list }}{{ $_ := unset $env .name }}{{ end -}}
- name: MY_POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- range $name, $source := $env }}
- name: {{ $name }}
  {{- toYaml $source | nindent 2 }}
{{- end }}
{{- range .Values.extraEnvVars | default list }}
- name: {{ quote .name }}
  {{- if .valueFrom }}
  valueFrom: {{- tpl (toYaml .valueFrom) $ | nindent 4 }}
  {{- else }}
  value: {{ tpl (include "quorate.text" .value) $ | quote }}
  {{- end }}
{{- end }}
{{- end -}}
