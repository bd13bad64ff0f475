# Rendered from the Helm chart by deploy/helm/render-base.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: datacenter  # an overlay puts the data center's name here: pods have the names of their nodes, eu-0, eu-1, …
spec:
  serviceName: nodes
  replicas: 3  # as many as datacenters.yaml has nodes; see README.md before you change it
  podManagementPolicy: Parallel  # a node is ready when linked to others: one by one, the first would wait forever
  updateStrategy:
    type: RollingUpdate  # one at a time; the next one when the last is ready
  minReadySeconds: 5
  selector:
    matchLabels: { app.kubernetes.io/name: crdtkv }
  template:
    metadata:
      labels: { app.kubernetes.io/name: crdtkv }
    spec:
      serviceAccountName: crdtkv
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30  # on SIGTERM a node drains, for 5 s at most
      enableServiceLinks: false  # or the Service `crdtkv` would set variables CRDTKV_…, which the program may read
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch  # do not walk the whole disk at every start
        seccompProfile: { type: RuntimeDefault }
      shareProcessNamespace: true  # as PID 1, a program would miss a SIGTERM that comes before it has a handler
      topologySpreadConstraints:  # apart if possible; a node in a bad place is better than none
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: crdtkv }
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: crdtkv }
      containers:
        - name: node
          image: crdtkv:latest
          imagePullPolicy: IfNotPresent
          args: [node, $(POD_NAME), --listen, 0.0.0.0, --data, /var/lib/crdtkv]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CRDTKV_CONFIG
              value: /etc/crdtkv/datacenters.yaml
          ports:
            - { name: node, containerPort: 7400 }
            - { name: http, containerPort: 7480 }
          # Up to ten minutes to open a large store, and at its very first start to find NATS. Not /readyz: a node that
          # is being filled may wait for longer, and a restart would set it back.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6  # a slow disk is no reason to restart; a loop that hangs for a minute is
          resources:  # a node's memory budget is half of the limit
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/crdtkv }
            - { name: datacenters, mountPath: /etc/crdtkv, readOnly: true }
            - { name: certificates, mountPath: /etc/crdtkv-certificates, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: datacenters
          configMap: { name: datacenters }
        - name: certificates
          secret: { secretName: certificates, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:  # the storage class must be a disk that keeps what it has fsynced
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
