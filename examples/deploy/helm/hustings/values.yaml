# The image: examples/deploy/container, with your tasks in /app.
image: hustings:0.1.0
pullPolicy: IfNotPresent

# Modules of the image whose tasks the nodes know.
tasks: []

# Names of three Secrets; docs/rules/clusters.md says how to create them.
secrets:
  # ca.pem and ca.key. Only voters mount it.
  authority: hustings-authority
  # The files of the authority's folder "tokens": hashes of the valid tokens. Only voters mount it.
  tokenHashes: hustings-token-hashes
  # The workers' join token, under the key "token". Only workers mount it.
  workerToken: hustings-worker-token

# If a kind has a list "certificates", the length of that list replaces its "replicas".
nodes:
  # Voters hold the authority's key and run no tasks.
  voter:
    # An odd number, which stays as it was when the cluster was founded.
    replicas: 3
    storage: 2Gi
    # Empty: the default class. Nodes refuse NFS and SMB.
    storageClassName: ""
    cpu: "1"
    memory: 1Gi
  worker:
    # As many as you like, more or fewer at any time.
    replicas: 2
    # If true, the chart leaves the number of workers to an autoscaler.
    autoscaled: false
    # Ephemeral storage: it is deleted with the pod.
    storage: 1Gi
    cpu: "1"
    memory: 1Gi

# Tasks at once on each worker.
slots: 1
# The memory of each task's process, such as 512Mi; 0: no limit. By default the slots share three
# quarters of a worker's memory.
runnerMemory: null

# Keeps large values in place of the voters; see docs/rules/code-and-data.md. Give a url or a claim.
externalStore:
  # s3://BUCKET/PREFIX
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID.
  secret: ""
  # A PersistentVolumeClaim that all pods can write to (ReadWriteMany).
  claim: ""

# More variables, as a container lists them, and more arguments for all nodes.
env: []
extraArgs: []

# Seconds that tasks have to finish in when a node is stopped, and after which its pod is killed:
# that must be longer.
grace: 30
stopWithin: 60

port: 7400
# Where voters admit workers that have a token.
admitPort: 7401
metricsPort: 9464
clusterDomain: cluster.local
