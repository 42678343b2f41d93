# Nodes of the cluster: 3 or 5 tolerate failures, 1 is for tests. Before you lower this, see "More or fewer nodes" in docs/guides/kubernetes.md.
replicas: 3

image:
  repository: localhost/tidewire
  tag: ""                # default: the chart's appVersion
  pullPolicy: IfNotPresent # localhost/tidewire is never pulled
  pullSecrets: []        # names of secrets

# Settings of the nodes, as in a configuration file (docs/reference/configuration.md). The chart itself sets listen, admin.listen, advertise, data,
# certs, join, cluster.nodes, node.zone and the external addresses, and adds the names of its services and pods to console.hosts.
# A change restarts one node after the other.
config: {}
#  limits:
#    max-requests: 512

persistence:
  size: 10Gi
  storageClass: ""       # default: that of the Kubernetes cluster

resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 1Gi}  # a node uses at most three quarters of it

# The secret with which the nodes prove that they belong together. The chart makes one at the first installation and keeps it.
# If you install with a tool that only renders templates (Argo CD, `helm template`), make a secret with the key cluster.secret yourself, and name it here.
clusterSecret: ""

# Run without certificates and authentication: everybody who reaches the nodes may do everything. Set either this or tls.secret.
insecure: false

tls:
  # Secret with ca.crt, and node.crt and node.key (or tls.crt and tls.key).
  secret: ""
  # Secret with ca.crt, and client.crt and client.key (or tls.crt and tls.key) of any client, which needs no rights. Pods ask `tidewire cluster can-stop`
  # with it. If the nodes have certificates and this is empty, a pod stops without asking.
  clientSecret: ""

# Sign-in with tokens of OIDC issuers (docs/guides/kubernetes-identity.md). It needs tls.secret. Other issuers go into config.auth.issuers.
auth:
  # Trust the service accounts of this Kubernetes cluster. In ACLs, they are k8s:system:serviceaccount:NAMESPACE:NAME and k8s:group:NAMESPACE.
  # The nodes get a token of their own service account, with which they ask the API server for its keys.
  serviceAccounts: false
  audience: ""           # that tokens must have. Default: the name of the service, such as tidewire.NAMESPACE.svc. Never one of the API server
  apiServer: https://kubernetes.default.svc
  configMap: ""          # with files for other issuers, such as a CA. The nodes find them in /etc/tidewire/issuers

# Runs `tidewire apply` as a Job after each install and upgrade, if file is set (docs/guides/apply.md). If the Job fails, Helm fails.
apply:
  # Streams, consumers, ACLs and quotas. It can also be the text of a file: --set-file apply.file=cluster.yaml
  # file:
  #   streams:
  #     orders: {max_age: 30d}
  #     dead: {}
  #   rules:
  #     - allow k8s:group:shop publish,read orders.>
  #     - allow prometheus read $SYS.METRICS
  args: []               # more flags. With [--prune, --yes], the Job deletes what the file lacks, and makes other destructive changes
  # If the nodes have certificates, the Job needs one of these two. In a new cluster, only the certificate of admin has permissions.
  secret: ""             # with ca.crt, and client.crt and client.key (or tls.crt and tls.key) of an administrator
  serviceAccount: ""     # one that an ACL has made an administrator
  waitSeconds: 240       # how long each of three attempts waits for the nodes
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

nats:
  enabled: false         # also serve NATS clients, at port 4222

service:
  type: ClusterIP
  annotations: {}

# For clients outside Kubernetes: each pod gets its own service, and advertises an address that you point at it.
external:
  addresses: []          # host:port of pod 0, pod 1 and so on. A change restarts the pods, so list spare ones if you plan to scale
  natsAddresses: []      # the same for NATS clients, with other ports
  type: LoadBalancer     # NodePort: the ports of the addresses are the node ports. ClusterIP: for your own TCP proxy
  annotations: {}

# How strictly the scheduler spreads the nodes: required, preferred or none.
spread:
  hosts: preferred       # required: two nodes never share a machine
  zones: preferred

# Where a node learns its zone, so that the replicas of a partition go to different zones. A node that learns none runs without a zone.
zone:
  # A label or annotation of the pod. Kubernetes 1.35 and later copy this label from the pod's machine. "": none.
  from: metadata.labels['topology.kubernetes.io/zone']
  pods: []               # instead: the zones of pod 0, pod 1 and so on. The chart does not move the pods there

# How long a node may take to recover its data after a start, before Kubernetes restarts it.
startupSeconds: 3600
# How long a pod that is being deleted keeps working while the cluster cannot do without it. Then it stops anyway. 0: it does not wait.
stopWaitSeconds: 300
# How long a node may take to hand its work over when it stops.
terminationSeconds: 60

# RollingUpdate: an upgrade restarts one pod after the other. OnDelete: a pod gets the changes when you delete it, so you choose the order.
updateStrategy: RollingUpdate

podDisruptionBudget:
  enabled: true          # `kubectl drain` takes one node at a time, and only while the others have all records

serviceMonitor:          # for the Prometheus operator
  enabled: false
  labels: {}
  interval: 15s
  # More fields of the endpoint. With TLS: tlsConfig, and the credentials of a client with the ACL `allow NAME read $SYS.METRICS`.
  endpoint: {}

serviceAccount: ""       # for access to a cloud's storage; only with auth.serviceAccounts do the nodes get a token for the API of Kubernetes
env: []                  # more environment variables of the nodes
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# Copies of all streams at regular times (docs/guides/backup.md).
backup:
  enabled: false
  schedule: "17 3 * * *"
  to: ""                 # s3://bucket/prefix?region=...
  keep: 30               # newest backups to keep
  # Secret with environment variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, unless serviceAccount has access to the bucket; and TIDEWIRE_TOKEN, if
  # the nodes have certificates.
  secret: ""
  args: []               # more flags of `tidewire backup create`
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 1Gi}

# Runs `tidewire mirror`, which makes this cluster a standby (docs/guides/standby.md). After a promotion, set enabled to false.
mirror:
  enabled: false
  from: ""               # addresses of the source, separated by commas: its client port, and its admin port if it has one
  streams: []            # patterns such as orders-*. Default: all streams
  access: false          # also copy ACLs, quotas and revocations
  # Credentials for clusters with certificates: a secret with ca.crt, and either client.crt and client.key (or tls.crt and
  # tls.key), or a token under the key tokenKey. The target is this cluster.
  # With an audience, the mirror signs in there with a token of serviceAccount, and takes only ca.crt from the secret.
  source: {secret: "", tokenKey: "", audience: ""}
  target: {secret: "", tokenKey: "", audience: ""}
  serviceAccount: ""
  metrics: false         # serve the metrics of the process at port 9420, without TLS or authentication. The alerts need only those of the nodes
  args: []               # more flags of `tidewire mirror`
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 1Gi}
