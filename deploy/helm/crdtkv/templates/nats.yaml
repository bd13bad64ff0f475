{{- $nats := .Values.nats -}}
# One server is enough: its streams are only transport, and every node keeps an outbox.
apiVersion: v1
kind: ConfigMap
metadata:
  name: nats
data:
  nats.conf: |
    server_name: {{ quote .Values.datacenter }}
    http: 8222
    max_payload: {{ $nats.maxPayload }}
    include ../crdtkv-certificates/nats-users.conf  # TLS, and who may do what
    jetstream {
      store_dir: /data
      max_file_store: {{ $nats.maxFileStore }}
      sync_interval: always  # nodes refuse a server that acknowledges before it fsyncs
    }
  # Reloads the server whenever the kubelet has updated the Secret.
  run: |
    files() { cat /etc/crdtkv-certificates/* | cksum; }
    loaded=$(files)
    while sleep 5; do
      found=$(files)
      [ "$found" = "$loaded" ] || { loaded=$found; kill -HUP $$; }
    done &
    exec nats-server --config /etc/nats-config/nats.conf
---
apiVersion: v1
kind: Service
metadata:
  name: nats
  {{- with $nats.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $nats.service.type }}
  selector: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
  ports:
    - { name: nats, port: 4222, targetPort: nats }
---
# The monitoring port is unauthenticated, so it stays out of the Service that may be exposed.
apiVersion: v1
kind: Service
metadata:
  name: nats-headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
  ports:
    - { name: monitor, port: 8222, targetPort: monitor }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nats
spec:
  serviceName: nats-headless
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
  template:
    metadata:
      labels: { app.kubernetes.io/name: nats, app.kubernetes.io/component: nats }
      annotations: { checksum/settings: {{ print $nats.maxPayload " " $nats.maxFileStore | sha256sum | quote }} }
    spec:
      serviceAccountName: crdtkv
      automountServiceAccountToken: false
      {{- include "crdtkv.pod" . | nindent 6 }}
      containers:
        - name: nats
          image: {{ $nats.image }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [sh, /etc/nats-config/run]
          env:
            - { name: GOMEMLIMIT, value: {{ quote $nats.goMemoryLimit }} }
          ports:
            - { name: nats, containerPort: 4222 }
            - { name: monitor, containerPort: 8222 }
          readinessProbe:
            httpGet: { path: "/healthz?js-server-only=true", port: monitor }
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson $nats.resources }}
          {{- include "crdtkv.confined" . | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/nats-config, readOnly: true }
            - { name: certificates, mountPath: /etc/crdtkv-certificates, readOnly: true }
      volumes:
        - name: config
          configMap: { name: nats }
        - name: certificates
          secret: { secretName: certificates, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $nats.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $nats.storage.size }} }
