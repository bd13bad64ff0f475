# A pod for operators: kubectl exec deployment/client -- crdtkv status. The nodes have no operator's certificate.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: client
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: crdtkv-client }
  template:
    metadata:
      labels: { app.kubernetes.io/name: crdtkv-client, crdtkv-client: "true" }
      {{- include "crdtkv.restartWithConfig" . }}
    spec:
      serviceAccountName: crdtkv
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      {{- include "crdtkv.pod" . | nindent 6 }}
      containers:
        - name: client
          command: [sleep, infinity]
          env:
            - { name: XDG_STATE_HOME, value: /tmp }  # for the position of a restore
            {{- if not .Values.kustomizeBase }}
            - { name: CRDTKV_DC, value: {{ quote .Values.datacenter }} }
            {{- end }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 1Gi }
          {{- include "crdtkv.asOperator" (dict "root" . "backups" true) | trimPrefix "\n" | nindent 6 }}
