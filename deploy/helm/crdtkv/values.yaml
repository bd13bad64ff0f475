# `crdtkv provision --helm-values` writes the first three.
datacenter: ""
config: ""  # the text of datacenters.yaml
secrets:    # files by name; if one of the first two is empty, a Secret of that name must exist
  certificates: {}
  operator: {}
  clients: {}  # the files of USER become the Secret client-USER

nodes: 0     # the number of nodes; 0 for those that the file does not mark as spares
minNodes: 0  # with these, the number follows the load; 0 for `nodes`
maxNodes: 0

autoscaler:  # the options of `crdtkv autoscale`
  targetWait: 0.2
  measureSeconds: 15
  upAfterSeconds: 60
  downAfterSeconds: 600

image: crdtkv:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Of each node. Its memory budget is half of the limit.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 2Gi }
storage:  # cannot be changed after the installation
  size: 10Gi
  className: ""  # the cluster's default; it must be a disk that keeps what it has fsynced
nodeSelector: {}
tolerations: []

nats:
  image: nats:2.14-alpine  # it needs a shell
  resources:
    requests: { cpu: 200m, memory: 256Mi }
    limits: { memory: 1Gi }
  goMemoryLimit: 900MiB
  storage: { size: 10Gi, className: "" }
  maxFileStore: 8Gi  # less than the disk: files are larger than their content
  maxPayload: 8MB
  service: { type: ClusterIP, annotations: {} }

# The addresses of data centers in other Kubernetes clusters: of their nodes, and of their NATS servers (port 4222).
remoteCidrs: []

backup:
  destination: ""  # s3://BUCKET/PREFIX, or a directory under /backups
  claim: ""        # an existing PersistentVolumeClaim to mount at /backups; ReadWriteMany on several machines
  envSecret: ""    # an existing Secret with variables such as AWS_ACCESS_KEY_ID
  schedule: ""     # in cron format and UTC; none if empty
  keepDays: 14
  archiver: false
  allDatacenters: false  # otherwise, backups and archive cover the buckets that this data center stores
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 2Gi }
