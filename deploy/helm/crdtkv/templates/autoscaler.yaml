{{- $bounds := include "crdtkv.bounds" . | fromYaml -}}
# Joins and drains nodes, and is the only one to set the replicas of the StatefulSet. It runs for a fixed number too.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: autoscaler
spec:
  replicas: 1
  strategy: { type: Recreate }  # never two with different bounds
  selector:
    matchLabels: { app.kubernetes.io/name: crdtkv-autoscaler }
  template:
    metadata:
      labels: { app.kubernetes.io/name: crdtkv-autoscaler, crdtkv-client: "true" }
      {{- include "crdtkv.restartWithConfig" . }}
    spec:
      serviceAccountName: autoscaler
      {{- include "crdtkv.pod" . | nindent 6 }}
      containers:
        - name: autoscaler
          args:
            - autoscale
            - --dc={{ .Values.datacenter }}
            - --stateful-set={{ .Values.datacenter }}
            - --min={{ $bounds.least }}
            - --max={{ $bounds.most }}
            - --target-wait={{ .Values.autoscaler.targetWait }}
            - --measure={{ .Values.autoscaler.measureSeconds }}
            - --up-after={{ .Values.autoscaler.upAfterSeconds }}
            - --down-after={{ .Values.autoscaler.downAfterSeconds }}
          resources:
            requests: { cpu: 20m, memory: 96Mi }
            limits: { memory: 512Mi }
          {{- include "crdtkv.asOperator" (dict "root" . "backups" false) | trimPrefix "\n" | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: autoscaler
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: autoscaler
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ quote .Values.datacenter }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: autoscaler
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: autoscaler }
subjects:
  - { kind: ServiceAccount, name: autoscaler, namespace: {{ quote .Release.Namespace }} }
