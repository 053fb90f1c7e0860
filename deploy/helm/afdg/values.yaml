# All values of the chart with their defaults. values.schema.json refuses unknown names and wrong types.

# The resources' names start with the release's name, followed by `-afdg` unless it contains `afdg`. The
# release `afdg` has the pods afdg-catalog-0, afdg-region-node-0 and afdg-extension-... These two values
# change the names. Don't change them later, because the servers would start with new, empty volumes.
nameOverride: ""
fullnameOverride: ""

# Labels of all objects and pods, but not of volume claims. A change restarts the pods.
commonLabels: {}

# The DNS domain of the Kubernetes cluster, for the names in the extensions' certificate.
clusterDomain: cluster.local

# The service account of servers, exports and Connect workers.
serviceAccount:
  # Example: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/agents"}
  annotations: {}

# The image of all servers, built from deploy/Dockerfile.
image:
  repository: afdg
  # Default: the chart's appVersion. Put quotes around a tag such as "1.0" or "007", which YAML would read as 1 or 7.
  tag: ""
  # For example sha256:... It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent

# Names of secrets for pulling images.
imagePullSecrets: []

# The secret that all servers share.
peerToken:
  # Name of a secret with the key `token`, and `accepted` while the token is being changed. By default, the
  # chart generates the secret on the first installation and keeps its content. That needs access to the
  # cluster: with `helm template` and tools that use it, such as Argo CD, each rendering has another token.
  # Create a secret there.
  existingSecret: ""

# Who may do what: see "Access rules" in the README. Each installation, upgrade and rollback removes all other rules. An
# empty list leaves the grid's rules as they are. A new grid then admits only the chart's own certificates.
# - {who: "cert:alice", may: admin}
# - {who: "jwt:*", may: call, agents: "shop.v1.Cart/{subject}", methods: [Add, Get], perSecond: 10}
# - {who: "token:billing", may: read, names: "orders*"}
accessRules: []

# The chart's jobs, tests and exports need the permission `admin`. Their identity is cert:afdg-client, or that of
# a token in an existing secret with the key `token`.
operatorToken:
  existingSecret: ""

# Metrics contain the names of agent types, topics and groups. So /metrics needs a bearer token, which the pod monitor
# sends.
metricsToken:
  # Name of a secret with the key `token`. By default, the chart generates one, as for `peerToken`.
  existingSecret: ""

# TLS between the servers and for clients. Servers read changed certificates without a restart.
tls:
  # `generated`: the first installation creates a certificate authority and certificates for 10 years. Upgrades keep
  #   them. To replace a certificate, delete its secret and upgrade. Like the generated peer token, this needs access to
  #   the cluster, so it doesn't work with Argo CD.
  # `cert-manager`: cert-manager issues and renews the certificates.
  # `secrets`: you create the secrets. Their names and content: see "TLS" in the README.
  # `off`: anyone in the cluster's network can read and change all data.
  mode: generated
  # For `cert-manager`: an issuer that signs with a private certificate authority. An external issuer needs its API
  # group. Example: {name: private, kind: AWSPCAClusterIssuer, group: awspca.cert-manager.io}
  issuer: {name: "", kind: Issuer, group: ""}
  # Set this to false if clients connect through a proxy or a service mesh that uses no TLS to the pods.
  clients: true
  # Further DNS names at which clients reach the extensions. Example: [grid.example.com]
  hosts: []
  # Name of a secret with another certificate for clients, for example from a public certificate authority. If it has
  # the key ca.crt, clients can present certificates of this authority.
  clientSecret: ""

# Read only when the cluster is created: see docs/operate/sizing.md. Later changes only restart the catalog servers.
bootstrap:
  # A fixed number of regions. With 0, the cluster has one per region node, also when nodes come and go.
  regions: 0
  # Number of replicas per region.
  replicas: 3
  # Number of region nodes to wait for before regions are placed.
  nodes: 3

# Never runs two catalog servers, or two region nodes, on one machine. Set this to false for a test cluster
# with fewer than three machines.
separateMachines: true

# Servers listen on IPv6 as well as IPv4. Set this to true if pods have IPv6 addresses.
ipv6: false

# How an upgrade replaces catalog servers and region nodes: see "Updates and repairs" in the README.
# `checked`: one at a time. The upgrade is refused if it would stop a pod while another one is not ready.
# `manual`: not at all. A pod gets the changes when you delete it. For repairs.
# `forced`: one at a time, without the check, and even if handlers are broken. The grid may lose its majority for a while.
updatePolicy: checked

# Catalog servers: one Raft group that knows the nodes and regions.
catalog:
  # 1, 3 or 5.
  replicas: 3
  # Number of catalog servers that create the cluster. Later changes only restart them.
  initialServers: 3
  # More settings of the configuration file: see docs/reference/settings.md.
  # Example: {log_format: json, lease_ms: 3000}
  settings: {}
  storage:
    size: 10Gi
    # Default: the cluster's default storage class.
    className: ""
    # Annotations of the volume claims. To change them later, see "Changing the grid" in the README.
    annotations: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {cpu: "1", memory: 512Mi}
  # Fields to add or change in the pods' template: see "Changing pods" in the README.
  podTemplate: {}

# Region nodes: they store the agents' data and run their handlers.
regionNode:
  replicas: 3
  # The image with your own agents. Its entry point is your program, which is started with `--config FILE`. By
  # default, region nodes use the image above, with the example agents.
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  # The processes that run agents in Python or TypeScript.
  workers:
    # The files with agents, as paths in the image. List all of them, including those that its entry point names.
    files: []
    # The folder of the .proto files in the image. By default, `proto` beside the first file.
    proto: ""
    # Workers for each file. Each uses up to one CPU of `resources`.
    count: 1
    # A worker with more memory is replaced. The chart adds files * (count + 1) * memoryMib to the memory in
    # `resources`.
    memoryMib: 1024
    # A worker that does not respond for this time is killed.
    hangMs: 10000
    # Size limit of /tmp, which is also HOME. Kubernetes evicts a pod that exceeds it.
    temporarySize: 1Gi
    # Before an upgrade, a job runs `afdg type check` in the new image, which needs `afdg` on its PATH. Leave this off
    # if the image also has agents in Rust.
    checkTypes: false
  # Code that `afdg deploy` stores in the grid. `image` must be the target `apps` of deploy/Dockerfile, or extend it.
  apps:
    # The lines that `afdg app key` prints. Without any, deployments are off. Changing them replaces no pod.
    keys: []
    # Name of a secret with a key APP.NAME for each secret of an app. By default, RELEASE-app-secrets, if it exists.
    existingSecret: ""
    # Memory for the workers of all apps on one node. The chart adds it to the memory in `resources`.
    memoryMib: 2048
    # Before an upgrade, a job runs `afdg app check` in the new image, which needs `afdg` on its PATH.
    checkImage: true
  # A rollout waits this long at each new pod, and stops if a handler fails only there.
  minReadySeconds: 20
  # A pod that is told to stop continues for at most this time while a region would lose its majority without it.
  stopWaitSeconds: 600
  # Before an upgrade or a rollback removes region nodes, a job moves their replicas to the others.
  drain:
    # If false, no job runs before an upgrade, or before a rollback to this revision.
    enabled: true
    # Time limit. When it is over, the upgrade fails and removes no node. The next upgrade continues the
    # drain. For more than 4 minutes, also raise `helm upgrade --timeout`, which is 5 minutes by default.
    timeout: 4m
  settings: {}
  storage:
    size: 50Gi
    className: ""
    annotations: {}
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {cpu: "2", memory: 4Gi}
  podTemplate: {}

# Extensions: the gRPC gateways for clients. They store nothing.
extension:
  # null leaves the number to an autoscaler.
  replicas: 2
  settings: {}
  service:
    # ClusterIP, NodePort or LoadBalancer.
    type: ClusterIP
    annotations: {}
    # For load balancers: networks that may connect, such as 10.0.0.0/8.
    loadBalancerSourceRanges: []
    # For load balancers: the controller that provides it, such as service.k8s.aws/nlb. It can't be changed later.
    loadBalancerClass: ""
    # For load balancers and node ports: `Local` keeps the addresses of clients. Default: `Cluster`.
    externalTrafficPolicy: ""
  # The web console, on port 7480 of a service inside the cluster: see docs/operate/tools.md.
  console:
    enabled: false
    # Host names under which browsers may open it, besides localhost, IP addresses and NAME-console.NAMESPACE.svc.
    hosts: []
  # The agents' methods as JSON, for browsers and webhooks, on port 7470 of the service for clients.
  http:
    enabled: false
    # Origins of the web pages that may use it, such as https://shop.example.com.
    origins: []
    # Host names under which it is served, besides localhost and IP addresses. Empty allows all names.
    hosts: []
  # The Kafka protocol, on port 9092 of the service for clients: see docs/topics/kafka.md.
  kafka:
    enabled: false
    # host:port at which Kafka clients reach the service. The default works only inside the cluster. With TLS, add the
    # host to tls.hosts.
    advertise: ""
    # Creates a topic when a client first asks for it.
    createTopics: false
  # An ingress for gRPC. Most controllers need an annotation for it: see "Access from outside" in the README.
  ingress:
    enabled: false
    className: ""
    annotations: {}
    host: ""
    # Name of a secret with a certificate. Many controllers serve gRPC only with TLS.
    tlsSecret: ""
  # The memory limit is the default of the setting `memory_bytes`. Below 512Mi, the pools don't shrink further.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {cpu: "2", memory: 1Gi}
  podTemplate: {}

# A job that creates a backup, verifies it and deletes old ones: see "Backups" in the README.
backup:
  enabled: false
  # In the syntax of cron, and in UTC.
  schedule: "0 3 * * *"
  # Where backups are stored: either s3://BUCKET/PREFIX, or the name of a volume claim.
  location: ""
  existingClaim: ""
  # Name of a secret whose keys become variables, such as AWS_ACCESS_KEY_ID: see docs/operate/backup.md.
  environmentSecret: ""
  # Name of a secret with the key `key`, which encrypts the backups.
  keySecret: ""
  # Number of backups to keep.
  keep: 30
  # Time limit of a job, with its two retries.
  timeoutHours: 12
  # With podMonitor.alerts: time without a successful job until the alert, which needs kube-state-metrics.
  alertAfterHours: 36
  # Merged after jobs.podTemplate.
  podTemplate: {}

# A job that restores a backup into a new grid, once: see "Backups" in the README. It runs if one of the places is set.
restore:
  # These four are like those of `backup`.
  location: ""
  existingClaim: ""
  environmentSecret: ""
  keySecret: ""
  # Id of the backup, from `afdg backup list`. Default: the newest.
  backup: ""
  # Merged after jobs.podTemplate.
  podTemplate: {}

# Topics whose records are written to S3 or a volume, each by one pod: see "Exports of topics" in the README.
# - topic: orders
#   # Either s3://BUCKET/PREFIX, or the name of a volume claim.
#   location: s3://bucket/archive
#   existingClaim: ""
#   # The other fields are optional. Name of a secret whose keys become variables, such as AWS_ACCESS_KEY_ID.
#   environmentSecret: bucket
#   # Longest wait of a new record.
#   writeWithin: 60s
#   # Continues if records were deleted before they were exported. Otherwise, the pod then fails.
#   skipDeleted: false
#   # End of the deployment's name. Default: derived from the topic.
#   name: orders
#   # Merged after jobs.podTemplate.
#   podTemplate: {}
exports: []

# Distributed workers of Kafka Connect: see "Kafka Connect" in the README. They need extension.kafka.enabled.
connect:
  enabled: false
  replicas: 2
  # An image with Kafka 3.9 or newer and your connectors, such as quay.io/debezium/connect or apache/kafka. It needs
  # Kafka's jar connect-basic-auth-extension, `sh`, `bash` and `base64`.
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  # Starts a worker with /etc/connect/worker.properties. The default needs `java`, and Kafka's jars in
  # $KAFKA_HOME/libs or /opt/kafka/libs. It passes $KAFKA_OPTS to Java. Another command must keep $JAVA_TOOL_OPTIONS.
  command: []
  # The folders with connectors, separated by commas. The default is that of Debezium's image.
  pluginPath: /kafka/connect
  # Changes to the properties of deploy/connect/worker.properties. "" removes one. Example: {group.id: second}
  properties: {}
  # Properties of all Kafka clients of a worker, also those of connectors. Example: {client.rack: a}
  clientProperties: {}
  # Name of a secret whose keys become variables. Properties and connectors refer to them as ${env:NAME}.
  environmentSecret: ""
  # Name of a secret with the key `token`, which identifies the workers instead of cert:afdg-connect.
  tokenSecret: ""
  # The password of the user `connect` for REST.
  restToken:
    # Name of a secret with the key `token`: ASCII without spaces or backslashes. By default, the chart generates one, as
    # for `peerToken`.
    existingSecret: ""
  # Who can connect to REST besides `kubectl port-forward`, as a list of `from` peers.
  clients: []
  # Prefers the machines of extensions.
  nearExtensions: true
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {cpu: "2", memory: 2Gi}
  # The container has the name `worker`.
  podTemplate: {}

# The pods of hooks, tests, backups and exports. Their container has the name `afdg`.
jobs:
  # They run where extensions may run, unless this says otherwise: see "Changing pods" in the README.
  podTemplate: {}

# The replicas of a region are spread over zones. A zone is the label topology.kubernetes.io/zone of a
# machine. Kubernetes 1.35 and newer copy the label to pods.
zones:
  # For older versions: an init container reads the label from the machine. It needs the permission to read
  # all machines, so the chart creates a cluster role.
  lookup:
    enabled: false
    # An image with `kubectl` and `sh`.
    image: alpine/kubectl:1.33.3

networkPolicy:
  # Only the grid's own pods can connect to catalog servers and region nodes.
  enabled: true
  # Who can connect to extensions, as a list of `from` peers. Example: [{podSelector: {matchLabels: {app:
  # shop}}}] By default, everyone can.
  clients: []

# Objects for the Prometheus operator and Grafana.
podMonitor:
  # Collects the metrics of all servers.
  enabled: false
  # Alerts, as a PrometheusRule. docs/operate/runbook.md says what to do about each.
  alerts: false
  # A dashboard, as a config map for Grafana's sidecar.
  dashboard: false
  labels: {}
  interval: 30s

# `helm test` runs `afdg status`, then `afdg call` with these arguments. By default, it calls an example
# agent, or none if region nodes have their own image. Example: [shop.v1.Cart/test, GetItems]
test:
  call: []

# More objects to install. Templates are evaluated, also in strings.
extraObjects: []

# Set by parent charts, and not used by this one.
global: {}
