# The manual is docs/operating/helm.md in Stele's repository.

image:
  # Required if empty here. It may include a tag or a digest.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # sha256:…, which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of members. Remove members from the cluster before you lower it.
replicas: 3

# With three or more replicas, a pod is unready for this long after its start, which paces rolling updates. Use at least
# half the time for which the cluster's DNS caches a record, or restarted members may be unable to find each other.
# If all pods start at once, the service is down for this long.
readinessDelaySeconds: 15

# With three or more replicas, a deleted pod keeps serving for this long, until every node has taken it out of the
# service. Raise it for a load balancer that takes longer. It has no effect before Kubernetes 1.30.
shutdownDelaySeconds: 5

# With OnDelete, a pod takes on a change only when you delete it. Delete one pod at a time, also after scaling, and wait
# until all are ready.
updateStrategy: RollingUpdate

# Pods that are created from now on leave their data closed, for etcdutl, and stay unready. Implies OnDelete.
maintenance: false

# `existing` forbids forming a new cluster, so that empty members wait for a restore.
initialClusterState: new

# These two and tls.peer.enabled determine the peer URLs, and cannot change after the installation.
# If a parent chart includes this chart twice, give each alias its own fullnameOverride. Both clusters' volume claims
# have the same labels, so delete claims by name, never with a selector.
fullnameOverride: ""
clusterDomain: cluster.local

# A plain upgrade cannot change these. The manual has a procedure for growing the volumes.
persistence:
  # Twice the quota, which defaults to 2 GiB, plus the WAL.
  size: 8Gi
  # Empty selects the default class.
  storageClass: ""

# A member derives its memory budget from the memory limit.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 1Gi

# The users and roles with which authentication begins. A cluster that already has authentication keeps its own.
auth:
  # An existing Secret with the key auth.yaml and its password files, which is mounted at /etc/etcd/auth.
  secretName: ""
  # More Secrets with passwords, each mounted at /etc/etcd/passwords/NAME. The auth file names one as
  # `password-file: /etc/etcd/passwords/NAME/KEY`.
  passwordSecrets: []

# Admits only members to the peer port. The lists have the format of a NetworkPolicy's `from`.
# It has an effect only if the network plugin enforces policies.
networkPolicy:
  enabled: false
  # Empty admits the pods of the release's namespace.
  clients: []
  # Empty admits all sources.
  metrics: []

# The chart generates each certificate and its CA, unless you set secretName or issuerRef. They are valid for ten years.
tls:
  peer:
    enabled: true
    # An existing Secret with tls.crt, tls.key and ca.crt.
    secretName: ""
    # A cert-manager issuer, such as {name: etcd-peer-ca, kind: Issuer}, that provides ca.crt and serves only this purpose.
    issuerRef: {}
  client:
    # auto gives a new cluster client certificates unless it has auth.secretName, and leaves a running one as it is.
    # With false and without auth.secretName, every client has full access.
    enabled: auto
    secretName: ""
    issuerRef: {}
    # Whether clients need a certificate from ca.crt.
    clientCertAuth: true
    # More DNS names for a generated or requested certificate.
    extraDnsNames: []

backup:
  # s3://BUCKET/PREFIX, or file:///backups with claimName. The bucket or directory must exist. Empty disables backups.
  # For Pod Identity on EKS, add ?region=REGION&credentials=instance, and give etcdutl the same URL.
  url: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # An existing ReadWriteMany claim, which is mounted at /backups.
  claimName: ""
  # The age public keys to which backups are encrypted, or [none] for plaintext. A URL needs one of these.
  encryptionRecipients: []
  interval: 10s
  retention: 168h

compaction:
  # periodic or revision.
  mode: periodic
  # A duration or a number of revisions. Use 0 if a client compacts, as Kubernetes does.
  retention: 1h

autoDefrag: true

# Writes the audit log to standard output. The member's own log goes to standard error.
auditLog:
  enabled: false
  # Also records reads and new watchers.
  reads: false
  # Users or certificate names whose reads and writes are omitted.
  excludeUsers: []

# The content of --prefix-limits-file, such as {limits: [{prefix: /app/, max-bytes: 500MB}]}. Empty sets no such file.
# Adding it restarts the pods, whereas a change reaches the members within a minute or two. To remove the limits, set
# `limits: []`, because --reuse-values would keep a value that you omit or set to null.
prefixLimits: {}

console:
  enabled: false
  edit: false

monitoring:
  # These two need the Prometheus Operator. The alerts on disk space do not work on hostPath volumes, for which the
  # kubelet has no metrics.
  podMonitor: false
  prometheusRule: false
  # Where your team reads docs/recovering/alerts.md. Each alert links to its entry on that page.
  runbookUrl: ""
  # A ConfigMap with the label grafana_dashboard.
  dashboard: false
  # Labels for all three, by which Prometheus and Grafana select them.
  labels: {}

# The pods of `helm test`. They have the members' image, service account, security context and choice of nodes.
test:
  # The login, if the cluster has authentication. The user needs no role.
  user: root
  # Defaults to auth.secretName, unless a client certificate identifies the pods.
  passwordSecret: ""
  # Defaults to USER-password. The password must not end with a newline.
  passwordKey: ""
  # These override podAnnotations and podLabels, for example to keep out a sidecar that never exits.
  podAnnotations: {}
  podLabels: {}

# More flags, such as --quota-backend-bytes=8589934592. They override the chart's.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# `preferred` lets members share a node if necessary; with `required`, they stay pending instead.
nodeSpread: preferred
nodeAffinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

podAnnotations: {}
podLabels: {}
# The pods' service account, for example one with access to the backup bucket.
serviceAccountName: ""
serviceAccount:
  # Creates the account. Its name defaults to that of the StatefulSet. For Pod Identity on EKS, run
  # `aws eks create-pod-identity-association` for it before the pods start.
  create: false
  # For a web identity (IRSA), set eks.amazonaws.com/role-arn here.
  annotations: {}
# true omits the IDs 65534 below, so that the platform assigns them. auto does that for a new release on OpenShift.
# `helm template` and Argo CD cannot detect the platform, so set true with those. If the pods already run as 65534, set
# false before you recreate the StatefulSet to grow the volumes.
openShift: auto
# The pods meet the `restricted` Pod Security level.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  # Otherwise every start would make the data directory accessible to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
