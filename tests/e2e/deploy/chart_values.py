"""Sets of values for the chart. They are rendered here, and validated by an API server in tests/cluster."""

OBEYED = """
commonLabels: {app: "{{ .Release.Name }}"}
commonAnnotations: {owner: "{{ .Release.Namespace }}"}
usePasswordFiles: true
auth: {rbac: {create: true}, token: {type: simple, privateKey: {existingSecret: jwt}}}
networkPolicy:
  allowExternal: false
  ingressNSMatchLabels: {team: a}
  ingressNSPodMatchLabels: {client: true}
  allowExternalEgress: false
  extraEgress: [{ports: [{port: 443}]}]
metrics: {enabled: true, useSeparateEndpoint: true, podAnnotations: {prometheus.io/path: /metrics}}
service:
  type: NodePort
  externalTrafficPolicy: Local
  clientPortNameOverride: grpc
  extraPorts: [{name: proxy, port: 80}]
  headless: {annotations: {a: b}}
serviceAccount: {labels: {identity: "true"}, automountServiceAccountToken: true}
automountServiceAccountToken: true
runtimeClassName: gvisor
hostAliases: [{ip: 192.0.2.1, hostnames: [store]}]
nodeAffinityPreset: {type: hard, key: pool, values: [etcd]}
updateStrategy: {type: OnDelete}
pdb: {minAvailable: 51%}
containerSecurityContext: {runAsUser: 1000680000}
volumePermissions: {enabled: true}
initContainers: [{name: first, image: a}]
sidecars: "- {name: '{{ .Release.Name }}', image: a}"
persistence: {labels: {backup: daily}}
persistentVolumeClaimRetentionPolicy: {enabled: true, whenDeleted: Delete}
extraVolumeClaimTemplates:
  - {metadata: {name: wal}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
extraDeploy: [{apiVersion: v1, kind: Secret, metadata: {name: "{{ .Release.Name }}-extra"}}]
"""
EVERYTHING = """
tls: {certManager: {enabled: true, extraDnsNames: [etcd.example.com]}}
auth: {rbac: {create: true}, client: {enableAuthentication: true}, token: {privateKey: {existingSecret: jwt}}}
backup: {url: "s3://b/a?endpoint=http://s3", existingSecret: s3, recipient: age1x, identitySecret: key, keep: "all:2d"}
audit: {enabled: true, rules: 'skip prefix="/a: #b"'}
metrics: {serviceMonitor: {enabled: true, labels: {release: prometheus}}}
networkPolicy: {allowExternal: false, extraIngress: [{ports: [{port: 2379}]}]}
image: {pullSecrets: [one, {name: two}]}
extraEnvVarsCM: settings
extraVolumes: [{name: archive, persistentVolumeClaim: {claimName: archive}}]
extraVolumeMounts: [{name: archive, mountPath: /archive}]
"""
# The kinds of values that each parent chart passes, including its own.
PARENTS = {
    "milvus": """
        name: etcd
        pdb: {create: false}
        service: {type: ClusterIP, port: 2379, peerPort: 2380}
        auth: {rbac: {enabled: false, create: false}, token: {enabled: false}}
        persistence: {storageClass: null, accessMode: ReadWriteOnce, size: 10Gi}
        readinessProbe: {enabled: true, periodSeconds: 20, timeoutSeconds: 10}
        autoCompactionMode: revision
        autoCompactionRetention: "1000"
        extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}]""",
    "apisix": """
        prefix: /apisix
        auth: {rbac: {create: true, rootPassword: secret}, tls: {enabled: false, verify: true}}
        containerSecurityContext: {enabled: false}
        autoCompactionRetention: 1h""",
    "mayastor": """
        podLabels: {app: etcd}
        client: {secureTransport: false}
        persistence: {storageClass: local, reclaimPolicy: Delete}
        autoCompactionRetention: 100
        volumePermissions: {enabled: true}
        podAntiAffinityPreset: hard
        tolerations: [{operator: Exists}]
        priorityClassName: high
        service: {type: NodePort, nodePorts: {clientPort: 31379, peerPort: ""}}""",
}
# Together, these take every branch of the templates that adds a field.
VARIANTS = {
    "defaults": "",
    "everything": EVERYTHING,
    "bitnami": OBEYED,
    "ephemeral": """
        persistence: {enabled: false}
        auth: {peer: &auto {secureTransport: true, useAutoTLS: true}, client: *auto}
        service: {loadBalancerSourceRanges: [192.0.2.0/24], loadBalancerClass: example.com/a}
        metrics: {enabled: false}
        image: {pullSecrets: }
        commonLabels:
        resources:
        extraEnvVars:""",
    "diagnostic": """
        diagnosticMode: {enabled: true}
        global: {compatibility: {openshift: {adaptSecurityContext: force}}}
        service: {enabled: false}
        affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}}""",
    "quoted": """
        minReadySeconds: "0"
        terminationGracePeriodSeconds: "60"
        readinessProbe: {initialDelaySeconds: "35"}
        containerSecurityContext: {runAsUser: "1000680000", runAsNonRoot: "True"}
        shareProcessNamespace: "true"
        serviceAccount: {name: "123"}
        image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
        auth: {peer: &own {secureTransport: true, existingSecret: tls, caFilename: ca.pem}, client: *own}
        extraEnvVars: [{name: "N", valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        nodeAffinityPreset: {type: soft, key: pool, values: [1000000]}
        nodeSelector: "pool: {{ .Release.Name }}"
        metrics: {useSeparateEndpoint: true, serviceMonitor: {enabled: true}}
        persistence: {annotations: {a: 1}, selector: {matchLabels: {a: b}}, storageClass: "-"}
        service:
          type: LoadBalancer
          loadBalancerClass: example.com/a
          loadBalancerSourceRanges: [192.0.2.0/24]
          sessionAffinity: ClientIP
          nodePorts: {metrics: "30081"}""",
    **PARENTS,
}
