# The release's name is that of the StatefulSet and of the service for users. docs/kubernetes.md shows an installation.
# The notes of `helm install` and `helm upgrade` name keys that the chart does not know.
image:
  repository: ""  # required: your image of prime
  tag: ""  # default: the version of the chart
  pullSecrets: []  # names of Secrets

# An existing Secret with `cluster.key` and `bootstrap.token`. Helm stores values in plain text, so they are none.
keysSecret: prime-keys

# true: the agents run as root with six capabilities, and their local tasks as user 10001, who cannot read the keys.
# false: the agents run as user 10001, and all tasks are pods. `auto`: an installed release keeps its user and executors,
# and a new one is root unless its namespace enforces the level `restricted`. `helm template` can see neither.
runAsRoot: auto

# Existing namespaces for the pods of the executor `kubernetes`. The agents get permissions only there.
taskNamespaces: [jobs]
taskPort: 9102  # of the service RELEASE-tasks, at which pods reach any agent. Running pods do not follow a change

# Whether task pods meet the Pod Security level `restricted`. They then run as the user 61000, unless a template or a job
# names another. `auto`: if one of `taskNamespaces` has the label that enforces it. `helm template` cannot see labels.
restrictedPods: auto
podTemplate: {}  # a Pod whose fields all task pods get, such as volumes. Its container `task` runs the job
podTemplates: {}  # further ones by name, for jobs with `metadata.kubernetes.pod_template`

# prime.toml of all agents (docs/reference/settings.md). A change restarts them one by one.
# With `tls-cert`, the probes and the ServiceMonitor use HTTPS.
settings: |
  log-max = "10Gi"
  values-max = "2Gi"  # with the history's 6Gi, this leaves 2Gi of `agents.storage`

# Memory for local tasks, on all agents: docs/kubernetes.md#memory. `task-memory` in `settings` takes precedence.
taskMemory: ""  # how much they may reserve in total, such as 6Gi or "70%" of the container's limit. Default: no limit

env: []  # further variables of all agents, as in a pod; for settings that come from a Secret
volumes: []  # further volumes of all agents, as in a pod; for local tasks, and for files that settings name
volumeMounts: []
serviceAccountAnnotations: {}
serviceAnnotations: {}  # of the service for users, such as a BackendConfig on GKE
podAnnotations:  # an eviction ends the agent's local tasks; without such tasks you can set both to null
  karpenter.sh/do-not-disrupt: "true"
  cluster-autoscaler.kubernetes.io/safe-to-evict: "false"

agents:
  replicas: 3  # at least 3; before you reduce it, run `prime cluster leave AGENT`
  slots: 8  # tasks at a time on each agent; if they are all pods, set far more
  storage: 20Gi  # Kubernetes cannot change this or the class in an upgrade
  storageClass: ""  # default: that of the cluster
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    # 512Mi for the agent, which is enough for 1,500 jobs and a full history, and up to 1.5Gi for warm starts.
    limits: {memory: 2Gi}  # add your local tasks: docs/kubernetes.md#memory
  nodeSelector: {}
  tolerations: []
  affinity: {}  # in addition to the chart's own, which prefers a different host for each agent
  topologySpreadConstraints: []  # for example over zones. Without a labelSelector, a constraint counts these agents
  priorityClassName: ""

# Scheduled backups: docs/backup.md.
backup:
  to: ""  # a store such as s3://bucket/prime, or the path of a ReadWriteMany volume in `volumeMounts`
  every: ""  # such as 1h. Default: that of the setting backup-every
  keep: ""  # default: that of the setting backup-keep
  credentialsSecret: ""  # an existing Secret whose keys become variables of the agents, such as AWS_ACCESS_KEY_ID

# Stops the cluster: the pods keep their volumes and only sleep. docs/kubernetes.md#restore-and-recovery has the steps.
recovery:
  enabled: false

# Further agents that follow the demand. The autoscaler needs a metrics adapter: docs/cluster.md#scaling-on-demand.
ephemeral:
  enabled: false
  autoscaler: true  # false omits the HorizontalPodAutoscaler, so that KEDA or you can scale the Deployment
  minReplicas: 1
  maxReplicas: 10
  slots: 4
  drainMinutes: 60  # longer than your longest task; an idle agent leaves at once
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

ingress:
  enabled: false
  host: ""  # required; notifications link to it
  className: ""
  annotations: {}  # these override the chart's own for ingress-nginx, which allow bodies of 256m and waits of 120 s
  tlsSecret: ""  # a Secret with the certificate; empty if the controller has its own
  controllerNamespace: ""  # required with the network policy, which admits its pods

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  tokenSecret: prime-metrics  # an existing Secret whose key `token` has a token of the role viewer
  interval: 15s
  labels: {}  # by which your Prometheus selects ServiceMonitors
  prometheusNamespace: ""  # required with the network policy, which admits its pods
  tlsConfig: {}  # as in a ServiceMonitor, if the agents have `tls-cert`. serverName is RELEASE.NAMESPACE.svc by default

# The alerts of docs/monitoring.md, for the Prometheus Operator.
prometheusRule:
  enabled: false
  labels: {}  # by which your Prometheus selects PrometheusRules
  problems: false  # also warn about stale days, gaps, out-of-date models and the rest of `prime problems`

# Allows connections between agents, HTTP requests from pods of this namespace, and `taskPort` from `taskNamespaces`.
networkPolicy:
  enabled: true
  httpFrom: []  # further clients, as in the `from` of a NetworkPolicy
