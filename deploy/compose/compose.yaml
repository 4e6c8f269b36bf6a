# Three members with TLS; see docs/deploy/containers.md. Port 2381 serves metrics and probes inside each container only.

x-member: &member
  image: quorate
  # After a rollback, etcd's image would otherwise run as root, and write files that Quorate's image cannot open.
  user: "10001:10001"
  restart: unless-stopped
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    timeout: 5s
    retries: 3

x-settings: &settings
  ETCD_LISTEN_CLIENT_URLS: https://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: https://0.0.0.0:2380
  ETCD_LISTEN_METRICS_URLS: http://127.0.0.1:2381
  ETCD_INITIAL_CLUSTER: etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
  # See docs/concepts/membership.md. Only upstream etcd reads the state, after a rollback.
  ETCD_AUTO_MEMBERSHIP: "true"
  ETCD_INITIAL_CLUSTER_STATE: existing
  ETCD_INITIAL_CLUSTER_TOKEN: etcd-cluster
  ETCD_AUTOPILOT: "true"
  ETCD_CERT_FILE: /etc/etcd/ssl/server.pem
  ETCD_KEY_FILE: /etc/etcd/ssl/server-key.pem
  ETCD_TRUSTED_CA_FILE: /etc/etcd/ssl/ca.pem
  ETCD_CLIENT_CERT_AUTH: "true"
  ETCD_PEER_CERT_FILE: /etc/etcd/ssl/peer.pem
  ETCD_PEER_KEY_FILE: /etc/etcd/ssl/peer-key.pem
  ETCD_PEER_TRUSTED_CA_FILE: /etc/etcd/ssl/peer-ca.pem
  ETCD_PEER_CLIENT_CERT_AUTH: "true"
  # To turn on continuous backup, uncomment these lines. The credentials come from your shell or from the file .env.
  # A directory works too, if all members mount it and user 10001 can write to it.
  #ETCD_BACKUP_URL: s3://BUCKET/etcd
  #AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID}
  #AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY}
  # The public key from `quorate backup keygen`, or none for unencrypted backups. A bucket needs one of them.
  #ETCD_BACKUP_RECIPIENT: age1...
  # For etcdctl in the container.
  ETCDCTL_ENDPOINTS: https://127.0.0.1:2379
  ETCDCTL_CACERT: /etc/etcd/ssl/ca.pem
  ETCDCTL_CERT: /etc/etcd/ssl/client.pem
  ETCDCTL_KEY: /etc/etcd/ssl/client-key.pem

services:
  etcd1:
    <<: *member
    container_name: etcd1
    hostname: etcd1
    ports:
      - "2379:2379"
    environment:
      <<: *settings
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: https://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd1:2380
    volumes:
      - etcd1-data:/var/lib/etcd
      - ./pki/etcd1:/etc/etcd/ssl:ro,z

  etcd2:
    <<: *member
    container_name: etcd2
    hostname: etcd2
    environment:
      <<: *settings
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: https://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd2:2380
    volumes:
      - etcd2-data:/var/lib/etcd
      - ./pki/etcd2:/etc/etcd/ssl:ro,z

  etcd3:
    <<: *member
    container_name: etcd3
    hostname: etcd3
    environment:
      <<: *settings
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: https://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: https://etcd3:2380
    volumes:
      - etcd3-data:/var/lib/etcd
      - ./pki/etcd3:/etc/etcd/ssl:ro,z

volumes:
  etcd1-data:
  etcd2-data:
  etcd3-data:
