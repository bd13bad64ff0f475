apiVersion: v1
kind: ServiceAccount
metadata:
  name: crdtkv
automountServiceAccountToken: false  # a node never calls the Kubernetes API
