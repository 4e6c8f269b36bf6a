{{- $labels := "{app.kubernetes.io/name: etcd, app.kubernetes.io/instance: etcd, app.kubernetes.io/component: etcd}" }}
{{- $domain := printf "etcd-headless.%s.svc.cluster.local" .Release.Namespace }}
{{- $count := .Values.replicaCount | default 1 | int }}
apiVersion: v1
kind: Secret
metadata: {name: etcd}
data: {etcd-root-password: {{ randAlphaNum 10 | b64enc }}}
---
apiVersion: v1
kind: Secret
metadata: {name: etcd-jwt-token}
data: {jwt-token.pem: {{ genPrivateKey "rsa" | b64enc }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: etcd}
spec: {minAvailable: 51%, selector: {matchLabels: {{ $labels }}}}
{{- range list "etcd" "etcd-headless" }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ . }}}
spec:
  {{- if eq . "etcd-headless" }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ $labels }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: {{ $count }}
  serviceName: etcd-headless
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ $labels }}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      securityContext: {runAsUser: 1001, runAsGroup: 1001, fsGroup: 1001, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      volumes:
        - {name: tls, secret: {secretName: etcd-tls}}
        - {name: token, secret: {secretName: etcd-jwt-token}}
      containers:
        - name: etcd
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}, {name: probe, containerPort: 9090}]
          readinessProbe: {httpGet: {path: /health, port: probe}, periodSeconds: 2, timeoutSeconds: 5}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
            - {name: tls, mountPath: /tls}
            - {name: token, mountPath: /token}
          env:
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ETCD_NAME, value: $(MY_POD_NAME)}
            - {name: ETCD_BCRYPT_COST, value: "4"}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_AUTH_TOKEN, value: "jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m"}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380"}
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:9090"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "https://$(MY_POD_NAME).{{ $domain }}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(MY_POD_NAME).{{ $domain }}:2380"}
            - name: ETCD_INITIAL_CLUSTER
              value: {{ range until $count }}{{ if . }},{{ end }}etcd-{{ . }}=https://etcd-{{ . }}.{{ $domain }}:2380{{ end }}
            {{- range list "ETCD" "ETCD_PEER" }}
            - {name: {{ . }}_CERT_FILE, value: /tls/tls.crt}
            - {name: {{ . }}_KEY_FILE, value: /tls/tls.key}
            {{- end }}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /tls/ca.crt}
            - {name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCDCTL_ENDPOINTS, value: $(ETCD_ADVERTISE_CLIENT_URLS)}
            - {name: ETCDCTL_CACERT, value: /tls/ca.crt}
