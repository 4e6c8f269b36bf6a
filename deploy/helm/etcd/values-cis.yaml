# Values for a new release that meets rules 2.1 to 2.7 of the CIS Kubernetes Benchmark 1.10. They need cert-manager.
# See "CIS benchmark" in docs/deploy/helm.md.

tls:
  certManager:
    # 2.1, 2.3 to 2.6: both ports use a certificate from a CA, and the peer port requires one.
    # 2.7: that CA belongs to this release alone, unless you set issuerRef.
    enabled: true

auth:
  client:
    enableAuthentication: true  # 2.2: the client port requires a certificate
