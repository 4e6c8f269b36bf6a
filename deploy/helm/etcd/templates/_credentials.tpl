{{/*
The TLS settings of the ports "client" and "peer", as YAML. Each has a scheme. With TLS it has either auto, or a secret
and its keys cert, key and optionally ca. verify says that the other side must present a certificate.
*/}}
{{- define "quorate.tls" -}}
{{- $shared := and (include "quorate.on" (list . "tls.certManager.enabled")) (print (include "quorate.name" .) "-tls") | default .Values.tls.existingSecret -}}
{{- range $port, $own := pick .Values.auth "client" "peer" }}
{{- $secure := include "quorate.on" (list $ (printf "auth.%s.secureTransport" $port)) }}
{{- $auto := include "quorate.on" (list $ (printf "auth.%s.useAutoTLS" $port)) }}
{{- $verify := include "quorate.on" (list $ (printf "auth.%s.enableAuthentication" $port)) }}
{{ $port }}:
  scheme: {{ if or $secure $shared }}https{{ else }}http{{ end }}
  {{- if and $secure $auto }}
  auto: true
  {{- else if $secure }}
  secret: {{ tpl (required (printf "auth.%s.secureTransport needs auth.%s.existingSecret" $port $port) $own.existingSecret) $ | quote }}
  cert: {{ $own.certFilename | default "cert.pem" | quote }}
  key: {{ $own.certKeyFilename | default "key.pem" | quote }}
  {{- if or $verify $own.caFilename }}
  ca: {{ $own.caFilename | default "ca.crt" | quote }}
  verify: true
  {{- end }}
  {{- else if $shared }}
  secret: {{ tpl $shared $ | quote }}
  cert: tls.crt
  key: tls.key
  ca: ca.crt
  verify: {{ or (eq $port "peer") $verify false }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The root password in the release's own Secret, in base64, if there is one. */}}
{{- define "quorate.storedPassword" -}}
{{- lookup "v1" "Secret" .Release.Namespace (include "quorate.name" .) | dig "data" "etcd-root-password" "" -}}
{{- end -}}

{{/* The name and key of the Secret with the root password, as YAML. Empty without authentication. */}}
{{- define "quorate.password" -}}
{{- $rbac := .Values.auth.rbac -}}
{{- $available := or $rbac.existingSecret $rbac.rootPassword (include "quorate.storedPassword" .) -}}
{{- if or (include "quorate.on" (list . "auth.rbac.create" (not (empty $available)))) (include "quorate.on" (list . "auth.rbac.enabled")) -}}
name: {{ tpl ($rbac.existingSecret | default (include "quorate.name" .)) . | quote }}
key: {{ and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
{{- end -}}
{{- end -}}

{{/* The name of the Secret with the JWT key, if any. During a takeover, old and new members must accept the same tokens. */}}
{{- define "quorate.tokenSecret" -}}
{{- if and (include "quorate.on" (list . "auth.token.enabled")) (ne (toString .Values.auth.token.type) "simple") -}}
{{- $inherited := lookup "v1" "Secret" .Release.Namespace (print (include "quorate.name" .) "-jwt-token") -}}
{{- tpl (.Values.auth.token.privateKey.existingSecret | default (dig "metadata" "name" "" $inherited)) . -}}
{{- end -}}
{{- end -}}
