# The etcd settings of a kubeadm cluster; see docs/deploy/kubeadm.md. kubeadm keeps them in the ConfigMap kubeadm-config,
# and writes them into the manifest at every join and upgrade. Every node and bootstrap token can read that ConfigMap,
# so put no credentials here.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
# controlPlaneEndpoint: LOAD_BALANCER:6443
etcd:
  local:
    imageRepository: localhost/quorate
    imageTag: 3.7.4-quorate.0.7.0
    # Upstream's image ignores these variables with a warning, but would refuse them as flags. Do not add
    # ETCD_AUTO_MEMBERSHIP, because kubeadm adds and removes the members.
    # The prefix limit stops a leak of objects, but also a bulk load from 82% of the quota on.
    extraEnvs:
      - name: ETCD_AUTOPILOT
        value: "true"
      - name: ETCD_LIMIT_PREFIX_GROWTH
        value: "true"
      # - name: ETCD_BACKUP_URL
      #   value: s3://BUCKET/etcd?credentials-file=/etc/kubernetes/pki/etcd/backup.env
      # - name: ETCD_BACKUP_RECIPIENT
      #   value: age1...
