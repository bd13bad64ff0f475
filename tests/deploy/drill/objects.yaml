# What the drill adds to the namespace of eu.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: backups }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
---
apiVersion: v1
kind: Pod
metadata: { name: writer, labels: { crdtkv-client: "true" } }
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  enableServiceLinks: false
  securityContext: { fsGroup: 10001 }
  containers:
    - name: writer
      image: crdtkv:latest
      imagePullPolicy: Never
      command: [python3, /app/writer.py]
      resources: { requests: { cpu: 200m } }
      readinessProbe: { tcpSocket: { port: 7000 }, periodSeconds: 3 }
      volumeMounts:
        - { name: app, mountPath: /app }
        - { name: certificates, mountPath: /etc/crdtkv-certificates }
  volumes:
    - { name: app, configMap: { name: writer } }
    - { name: certificates, secret: { secretName: client-web, defaultMode: 0440 } }
