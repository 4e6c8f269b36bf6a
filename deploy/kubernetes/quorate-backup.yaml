# A static pod that backs up the etcd of a kubeadm cluster; see docs/operate/backup-service.md. Set the archive and the
# recipient, and save it as /etc/kubernetes/manifests/quorate-backup.yaml on each control plane node.
# It uses no Secret, ConfigMap or service account, so it also starts while the API server is down.
apiVersion: v1
kind: Pod
metadata:
  name: quorate-backup
  namespace: kube-system
  labels:
    component: quorate-backup
spec:
  hostNetwork: true
  priority: 2000001000  # the kubelet ignores the class of a static pod, and would stop it first at a node shutdown
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: agent
      image: localhost/quorate/etcd:3.7.4-quorate.0.7.0
      imagePullPolicy: IfNotPresent
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true  # an archive outside the volumes is an error, and is not lost with the container
        capabilities:
          drop: [ALL]
      command: [tini, --, quorate, backup, run]
      args:
        # A bucket, or a directory below /mnt/backups. Credentials are in a file, because the API shows this manifest.
        - s3://BUCKET/etcd?credentials-file=/etc/kubernetes/pki/etcd/backup.env
        - --recipient=age1...
        # This node's member. While it is down, another node's agent takes over. For a single agent, list all members.
        - --endpoints=https://127.0.0.1:2379
        - --cacert=/etc/kubernetes/pki/etcd/ca.crt
        - --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt
        - --key=/etc/kubernetes/pki/etcd/healthcheck-client.key
        # If Prometheus runs on another node, listen on 0.0.0.0.
        - --listen-metrics=127.0.0.1:2384
      livenessProbe:
        httpGet:
          host: 127.0.0.1
          path: /metrics
          port: 2384
          scheme: HTTP
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 8
      resources:
        requests:
          cpu: 50m
          memory: 100Mi
      volumeMounts:
        - name: etcd-certs
          mountPath: /etc/kubernetes/pki/etcd
          readOnly: true
        - name: work
          mountPath: /var/tmp
        - name: backups
          mountPath: /mnt/backups
          mountPropagation: HostToContainer  # the file system may be mounted after the agent has started
  volumes:
    - name: etcd-certs
      hostPath:
        path: /etc/kubernetes/pki/etcd
        type: Directory
    - name: work
      emptyDir: {}
    - name: backups
      hostPath:
        path: /mnt/backups
        type: DirectoryOrCreate
