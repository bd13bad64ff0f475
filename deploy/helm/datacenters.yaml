# An example for the chart: one data center in the namespace crdtkv-eu, which starts with three nodes and may grow to
# five. A node has the name of its pod. List every node that you may ever need, the extra ones last and as spares.
cluster: shop
partitions: 256  # a power of two, fixed for the lifetime of the cluster

security:
  certificates: /etc/crdtkv-certificates

buckets:  # `default` always exists
  carts: { consistency: LOCAL_QUORUM }

datacenters:
  eu:
    replication_factor: 3
    nats:
      url: nats://nats.crdtkv-eu.svc.cluster.local:4222
      monitor_url: http://nats-headless.crdtkv-eu.svc.cluster.local:8222
    nodes:
      - { name: eu-0, host: eu-0.nodes.crdtkv-eu.svc.cluster.local, port: 7400, http_port: 7480 }
      - { name: eu-1, host: eu-1.nodes.crdtkv-eu.svc.cluster.local, port: 7400, http_port: 7480 }
      - { name: eu-2, host: eu-2.nodes.crdtkv-eu.svc.cluster.local, port: 7400, http_port: 7480 }
      - { name: eu-3, host: eu-3.nodes.crdtkv-eu.svc.cluster.local, port: 7400, http_port: 7480, spare: true }
      - { name: eu-4, host: eu-4.nodes.crdtkv-eu.svc.cluster.local, port: 7400, http_port: 7480, spare: true }
