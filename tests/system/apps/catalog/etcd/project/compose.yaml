services:
  etcd:
    image: coreos/etcd:v${VERSION}
    restart: unless-stopped
    command:
      - /usr/local/bin/etcd
      - --name=node1
      - --data-dir=/etcd-data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
    ports: ["2379:2379"]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
    volumes:
      - data:/etcd-data

volumes:
  data:
