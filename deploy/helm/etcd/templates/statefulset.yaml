{{- $name := include "quorate.name" . }}
{{- $selector := include "quorate.selector" . | fromYaml }}
{{- $tls := include "quorate.tls" . | fromYaml }}
{{- $secrets := dict
  "client" $tls.client.secret
  "peer" $tls.peer.secret
  "password" (include "quorate.password" . | fromYaml).name
  "token" (include "quorate.tokenSecret" .)
  "identity" .Values.backup.identitySecret }}
{{- range $volume, $secret := $secrets }}{{ if not $secret }}{{ $_ := unset $secrets $volume }}{{ end }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "quorate.metadata" (dict "root" . "annotations" (dict "quorate/chart" .Chart.Version)) }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ $name }}-headless
  # No member is ready until a quorum of them runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (dict "app.kubernetes.io/component" "etcd") $selector (tpl (toYaml .Values.podLabels) . | fromYaml) (.Values.commonLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- tpl (toYaml .) $ | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary $name "default") }}
      automountServiceAccountToken: false
      # A service named etcd would add ETCD_* variables.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.diagnosticMode.enabled | ternary 1 30 }}
      {{- with concat (.Values.global.imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
      imagePullSecrets:
        {{- range . }}
        - {{ kindIs "map" . | ternary . (dict "name" .) | toJson }}
        {{- end }}
      {{- end }}
      {{- if .Values.podSecurityContext.enabled }}
      securityContext: {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- range $field, $value := pick .Values "affinity" "topologySpreadConstraints" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $field }}: {{- tpl (toYaml $value) $ | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- if and .Values.podAntiAffinityPreset (not .Values.affinity) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ toJson $selector }}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
            - weight: {{ $weight }}
              podAffinityTerm:
                topologyKey: {{ $key }}
                labelSelector: {matchLabels: {{ toJson $selector }}}
            {{- end }}
      {{- end }}
      containers:
        - name: etcd
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.diagnosticMode.enabled }}
          command: [sleep, infinity]
          {{- else }}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- if (get $.Values $probe).enabled }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: metrics}
            {{- omit (get $.Values $probe) "enabled" | toYaml | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env: {{- include "quorate.env" . | nindent 12 }}
          {{- $variables := list .Values.backup.existingSecret .Values.extraEnvVarsSecret | compact }}
          {{- if or $variables .Values.extraEnvVarsCM }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: {name: {{ tpl . $ | quote }}}
            {{- end }}
            {{- range $variables }}
            - secretRef: {name: {{ tpl . $ | quote }}}
            {{- end }}
          {{- end }}
          resources: {{- .Values.resources | default dict | toYaml | nindent 12 }}
          {{- if .Values.containerSecurityContext.enabled }}
          securityContext: {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: tmp, mountPath: /var/tmp}
            - {name: tmp, mountPath: /tmp}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/etcd/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, optional: {{ eq $volume "identity" }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  {{- with .Values.persistence }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ list .accessMode | compact | default .accessModes | toJson }}
        resources:
          requests:
            storage: {{ include "quorate.text" .size | quote }}
        {{- with coalesce .storageClass $.Values.global.storageClass $.Values.global.defaultStorageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        {{- with .selector }}
        selector: {{- toYaml . | nindent 10 }}
        {{- end }}
  {{- end }}
  {{- end }}
