# Rendered from the Helm chart by deploy/helm/render-base.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: crdtkv
automountServiceAccountToken: false  # a node never calls the Kubernetes API
