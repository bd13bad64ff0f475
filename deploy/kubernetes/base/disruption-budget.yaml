# Rendered from the Helm chart by deploy/helm/render-base.
# Drains of machines take one node at a time: with three replicas, two are a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: crdtkv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: crdtkv }
