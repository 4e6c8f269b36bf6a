# A patch for kubeadm's --patches, which backs up to a file system that all control plane nodes mount at /mnt/backups.
# The URL is here and not in kubeadm.yaml, so that a member without the volume cannot back up into its container.
spec:
  containers:
    - name: etcd
      env:
        - name: ETCD_BACKUP_URL
          value: /mnt/backups/etcd
      volumeMounts:
        - name: backups
          mountPath: /mnt/backups
          mountPropagation: HostToContainer  # the file system may be mounted after the member has started
  volumes:
    - name: backups
      hostPath:
        path: /mnt/backups
        type: Directory
