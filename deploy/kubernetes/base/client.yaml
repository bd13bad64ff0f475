# Rendered from the Helm chart by deploy/helm/render-base.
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
    spec:
      serviceAccountName: crdtkv
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      enableServiceLinks: false  # or the Service `crdtkv` would set variables CRDTKV_…, which the program may read
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch  # do not walk the whole disk at every start
        seccompProfile: { type: RuntimeDefault }
      shareProcessNamespace: true  # as PID 1, a program would miss a SIGTERM that comes before it has a handler
      containers:
        - name: client
          command: [sleep, infinity]
          env:
            - { name: XDG_STATE_HOME, value: /tmp }  # for the position of a restore
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 1Gi }
          image: crdtkv:latest
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: datacenters, mountPath: /etc/crdtkv, readOnly: true }
            - { name: certificates, mountPath: /etc/crdtkv-certificates, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: datacenters
          configMap: { name: datacenters }
        - name: certificates
          secret: { secretName: operator, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
