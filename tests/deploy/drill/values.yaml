# Everything fits on two cores, and the autoscaler decides within seconds.
imagePullPolicy: Never
autoscaler: { measureSeconds: 4, upAfterSeconds: 4, downAfterSeconds: 4 }
resources:
  requests: { cpu: 120m, memory: 128Mi }
  limits: { memory: 1Gi }
nats:
  image: nats:local
  resources:
    requests: { cpu: 100m, memory: 64Mi }
backup:
  resources:
    requests: { cpu: 50m, memory: 64Mi }
