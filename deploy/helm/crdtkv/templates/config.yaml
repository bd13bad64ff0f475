apiVersion: v1
kind: ConfigMap
metadata:
  name: datacenters
data:
  datacenters.yaml: {{ toJson .Values.config }}
