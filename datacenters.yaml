# The example cluster: two data centers of three nodes each, all on this machine.
# README, tests, `crdtkv demo` and `crdtkv up` use this file. Every field and its default: crdtkv/config/model.py.
cluster: shop
partitions: 256            # a power of two, fixed for the lifetime of the cluster

buckets:                   # `default` always exists
  default: { consistency: LOCAL_QUORUM }
  cache: { gc_grace_s: 3600 }             # deleted and expired keys are remembered for an hour, not for ten days
  carts: { consistency: LOCAL_QUORUM }
  locks: { conditional_datacenter: eu }   # conditional writes and locks have one winner across data centers
  packages: { consistency: LOCAL_QUORUM }
  sessions: { gc_grace_s: 3600 }

datacenters:
  eu:
    replication_factor: 3
    nats:
      url: nats://127.0.0.1:7410
      monitor_url: http://127.0.0.1:7411
    nodes:
      - { name: eu-1, host: 127.0.0.1, port: 7401, http_port: 7421, zone: a, weight: 1 }
      - { name: eu-2, host: 127.0.0.1, port: 7402, http_port: 7422, zone: b, weight: 1 }
      - { name: eu-3, host: 127.0.0.1, port: 7403, http_port: 7423, zone: c, weight: 1 }
  us:
    replication_factor: 3
    nats:
      url: nats://127.0.0.1:7510
      monitor_url: http://127.0.0.1:7511
    nodes:
      - { name: us-1, host: 127.0.0.1, port: 7501, http_port: 7521, zone: a, weight: 1 }
      - { name: us-2, host: 127.0.0.1, port: 7502, http_port: 7522, zone: b, weight: 1 }
      - { name: us-3, host: 127.0.0.1, port: 7503, http_port: 7523, zone: c, weight: 1 }
