# Rendered from the Helm chart by deploy/helm/render-base.
# Gives every node its name, <pod>.nodes.<namespace>.svc.cluster.local, as datacenters.yaml has it.
apiVersion: v1
kind: Service
metadata:
  name: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # a node gets ready by finding the others, which are not ready either
  selector: { app.kubernetes.io/name: crdtkv }
  ports:
    - { name: node, port: 7400, targetPort: node }
    - { name: http, port: 7480, targetPort: http }
---
# Where clients begin: any ready node. From there they go straight to the nodes, by the names above.
apiVersion: v1
kind: Service
metadata:
  name: crdtkv
spec:
  selector: { app.kubernetes.io/name: crdtkv }
  ports:
    - { name: node, port: 7400, targetPort: node }
