# Every value but insecure, which excludes tls.secret, differs from its default, so that check.sh renders every line of the chart.
replicas: 5
image: {repository: registry.example.org/tidewire, tag: 0.3.0+3.gabc, pullPolicy: Always, pullSecrets: [registry]}
config: {limits: {max-requests: 512}, log.level: debug, cluster: {move-rate: 10MiB}}
persistence: {size: 1Ti, storageClass: fast}
resources: {requests: {cpu: 2, memory: 4Gi}, limits: {memory: 4Gi}}
clusterSecret: own
tls: {secret: certs, clientSecret: client}
auth: {serviceAccounts: true, audience: broker, apiServer: "https://api.example.org:6443/", configMap: issuers}
apply: {file: "streams:\n  orders:\nrules:\n  - allow admin admin >\n  - allow prometheus read $SYS.METRICS\n", args: [--prune, --yes], secret: admin, waitSeconds: 60, resources: {limits: {memory: 1Gi}}}
nats: {enabled: true}
service: {type: LoadBalancer, annotations: {example.org/internal: "true"}}
external:
  addresses: [example.org:30420, example.org:30421, example.org:30422, 192.0.2.1:30423, "[2001:db8::1]:30424", example.org:30425]
  natsAddresses: [example.org:30220, example.org:30221, example.org:30222, example.org:30223, example.org:30224]
  type: NodePort
  annotations: {example.org/internal: "false"}
spread: {hosts: required, zones: required}
zone: {from: "metadata.annotations['example.org/zone']", pods: [eu-1a, "2", "", eu-1a]}
startupSeconds: 600
stopWaitSeconds: 3600
terminationSeconds: 120
updateStrategy: OnDelete
podDisruptionBudget: {enabled: false}
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
  interval: 30s
  endpoint: {tlsConfig: {ca: {secret: {name: certs, key: ca.crt}}, serverName: tidewire}, authorization: {credentials: {name: token, key: token}}}
serviceAccount: backup
env: [{name: AWS_REGION, value: eu-central-1}]
podAnnotations: {example.org/a: b}
podLabels: {team: billing}
nodeSelector: {disk: nvme}
tolerations: [{key: broker, operator: Exists}]
priorityClassName: system-cluster-critical
backup: {enabled: true, schedule: "0 * * * *", to: "s3://bucket/prefix?region=eu-central-1", secret: bucket, keep: 7, args: [--rate, 50MB], resources: {limits: {memory: 2Gi}}}
mirror:
  enabled: true
  from: primary.example.org:7420,primary.example.org:7421
  streams: [orders-*, payments]
  access: true
  source: {secret: primary, tokenKey: token}
  target: {secret: standby, tokenKey: token}
  metrics: true
  args: [--timeout=30s]
  resources: {limits: {memory: 2Gi}}
