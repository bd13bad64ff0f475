# Rendered from the Helm chart by deploy/helm/render-base.
# TLS and certificates decide who may do what; these policies decide who can try. They hold only if the network plugin
# enforces NetworkPolicy. If data centers are separate clusters, add the others' addresses as `ipBlock`: to the ingress
# of `nats`, and to the egress of `nodes`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nodes
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: crdtkv }
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        # Clients in this namespace.
        - podSelector:
            matchLabels: { crdtkv-client: "true" }
        # Clients in other namespaces: both the namespace and the pod have the label.
        - namespaceSelector:
            matchLabels: { crdtkv-client: "true" }
          podSelector:
            matchLabels: { crdtkv-client: "true" }
        # Nodes; and the pods `client` of other data centers, where one cluster has several.
        - podSelector:
            matchLabels: { app.kubernetes.io/name: crdtkv }
        - namespaceSelector:
            matchExpressions:
              - { key: kubernetes.io/metadata.name, operator: In, values: [crdtkv-ap, crdtkv-eu, crdtkv-us] }
          podSelector:
            matchLabels: { app.kubernetes.io/name: crdtkv-client }
      ports:
        - { protocol: TCP, port: 7400 }
        - { protocol: TCP, port: 7480 }
  egress:
    - to:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: crdtkv }
      ports:
        - { protocol: TCP, port: 7400 }
    - to:
        - namespaceSelector:
            matchExpressions:
              - { key: kubernetes.io/metadata.name, operator: In, values: [crdtkv-ap, crdtkv-eu, crdtkv-us] }
          podSelector:
            matchLabels: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
      ports:
        - { protocol: TCP, port: 4222 }
        - { protocol: TCP, port: 8222 }
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
      ports:
        - { protocol: UDP, port: 53 }
        - { protocol: TCP, port: 53 }
---
# The streams of NATS hold what nodes write. Nodes and operators of all data centers connect to it; it connects to nobody.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nats
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector:
            matchExpressions:
              - { key: kubernetes.io/metadata.name, operator: In, values: [crdtkv-ap, crdtkv-eu, crdtkv-us] }
          podSelector:
            matchExpressions:
              - { key: app.kubernetes.io/name, operator: In, values: [crdtkv, crdtkv-client] }
      ports:
        - { protocol: TCP, port: 4222 }
        - { protocol: TCP, port: 8222 }
  egress: []
