# What a user of Bitnami's chart sets for TLS. Authentication with a random password and JWT tokens are its defaults.
auth:
  client: {secureTransport: true, existingSecret: etcd-tls, certFilename: tls.crt, certKeyFilename: tls.key}
  peer: {secureTransport: true, existingSecret: etcd-tls, certFilename: tls.crt, certKeyFilename: tls.key, enableAuthentication: true}
