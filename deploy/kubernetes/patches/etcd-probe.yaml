# A patch for kubeadm's --patches. With kubeadm's startup probe, /readyz, the kubelet restarts a member that is not ready
# after four minutes, such as one that waits for quorum or loads a large database. The readiness probe stays /readyz.
spec:
  containers:
    - name: etcd
      startupProbe:
        httpGet:
          path: /livez
