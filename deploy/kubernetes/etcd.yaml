# A static pod, modelled on kubeadm's for Kubernetes 1.38. On each control plane node, replace NODE_NAME and
# NODE_ADDRESS, and save it as /etc/kubernetes/manifests/etcd.yaml; see docs/deploy/static-pods.md. The certificates in
# /etc/kubernetes/pki/etcd come from kubeadm or from `quorate certs --layout=kubeadm`.
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
  labels:
    component: etcd
    tier: control-plane
  annotations:
    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://NODE_ADDRESS:2379
spec:
  hostNetwork: true
  priority: 2000001000  # the kubelet ignores the class of a static pod, and would stop it first at a node shutdown
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: etcd
      image: localhost/quorate/etcd:3.7.4-quorate.0.7.0
      imagePullPolicy: IfNotPresent
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
          add: [DAC_OVERRIDE]  # for a data directory that etcd:etcd owns, as the CIS benchmark requires
      command:
        - etcd
        - --name=NODE_NAME
        - --data-dir=/var/lib/etcd
        - --advertise-client-urls=https://NODE_ADDRESS:2379
        - --listen-client-urls=https://127.0.0.1:2379,https://NODE_ADDRESS:2379
        - --listen-metrics-urls=http://127.0.0.1:2381
        - --listen-peer-urls=https://NODE_ADDRESS:2380
        - --initial-advertise-peer-urls=https://NODE_ADDRESS:2380
        - --initial-cluster=master1=https://192.0.2.1:2380,master2=https://192.0.2.2:2380,master3=https://192.0.2.3:2380
        - --initial-cluster-state=existing
        - --cert-file=/etc/kubernetes/pki/etcd/server.crt
        - --key-file=/etc/kubernetes/pki/etcd/server.key
        - --client-cert-auth=true
        - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
        - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
        - --peer-client-cert-auth=true
        - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        # The same CA signs client certificates, such as the API server's, so restrict the peer port to the members.
        - --peer-cert-allowed-hostname=master1,master2,master3
        - --snapshot-count=10000
        - --watch-progress-notify-interval=5s
        - --feature-gates=InitialCorruptCheck=true
      env:
        # See docs/concepts/membership.md and docs/concepts/autopilot.md. Upstream's image ignores these variables with a warning, but
        # would refuse the flags. The prefix limit stops a leak of objects, but also a bulk load from 82% of the quota on.
        - {name: ETCD_AUTO_MEMBERSHIP, value: "true"}
        - {name: ETCD_AUTOPILOT, value: "true"}
        - {name: ETCD_LIMIT_PREFIX_GROWTH, value: "true"}
      # To turn on continuous backup, uncomment these lines on all nodes. The recipient is the public key from
      # `quorate backup keygen`. The bucket's credentials are in a file, because the kubelet publishes this manifest
      # in the API. A directory works too, if all nodes share it and the pod mounts it.
      #  - {name: ETCD_BACKUP_URL, value: "s3://BUCKET/etcd?credentials-file=/etc/kubernetes/pki/etcd/backup.env"}
      #  - {name: ETCD_BACKUP_RECIPIENT, value: "age1..."}
      # Not /readyz, because a member may wait for its peers or restore a backup for any length of time.
      startupProbe:
        httpGet:
          host: 127.0.0.1
          path: /livez
          port: 2381
          scheme: HTTP
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 24
      livenessProbe:
        httpGet:
          host: 127.0.0.1
          path: /livez
          port: 2381
          scheme: HTTP
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 8
      readinessProbe:
        httpGet:
          host: 127.0.0.1
          path: /readyz
          port: 2381
          scheme: HTTP
        periodSeconds: 1
        timeoutSeconds: 15
        failureThreshold: 3
      resources:
        requests:
          cpu: 100m
          memory: 100Mi
      volumeMounts:
        - name: etcd-data
          mountPath: /var/lib/etcd
        - name: etcd-certs
          mountPath: /etc/kubernetes/pki/etcd
  volumes:
    - name: etcd-data
      hostPath:
        path: /var/lib/etcd
        type: DirectoryOrCreate
    - name: etcd-certs
      hostPath:
        path: /etc/kubernetes/pki/etcd
        type: DirectoryOrCreate
