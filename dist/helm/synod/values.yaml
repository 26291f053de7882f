# The pods meet the "restricted" Pod Security Standard, and `helm uninstall` keeps all volumes.

# Required: an image built from dist/Dockerfile, such as registry.example/synod:TAG.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes. Pod N is node N + 1. After the first start, change it only together with `synod members`: see
# "Growing and shrinking on Kubernetes" in docs/kubernetes.md. Changing it restarts no pod.
#
# When you shrink, `helm upgrade` refuses to remove a pod that is ready. If you have removed the pod of a member that
# was down, remove that member too, or raise `replicas` again. Leave a pod that has no machine out of `kubectl wait`,
# because it reports no readiness. The volumes of removed pods stay, and can be deleted or reused. Until a remaining pod
# restarts, `synod status` in it may list the removed ones as down.
replicas: 3

# The --cluster-name of the nodes. It is part of every certificate, and cannot change.
clusterName: synod
clusterDomain: cluster.local
# Use "[::]" if pods have IPv6 addresses.
listenHost: 0.0.0.0

# The memory limit and request of each node. Its memory quota follows from this: 1Gi leaves 469 MiB for data.
memory: 1Gi
# The CPU request. There is no limit, because a throttled leader misses heartbeats.
cpu: 250m

# The volume of each node. Kubernetes does not let an upgrade change these.
storage:
  size: 10Gi
  className: "" # the default class

# A Job initializes the cluster once, and records that on a volume of its own, which `helm uninstall` does not delete.
init:
  # With `false`, there is neither Job nor volume, and you run `synod init` yourself.
  enabled: true
  size: 1Gi
  # The default is storage.className. The volume must survive the loss of machines, so do not use a local class.
  className: ""

# `required`: at most one node on each machine. `preferred` also works with fewer machines than nodes, but one failure
# may then stop the cluster.
antiAffinity: required
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For the pods of the nodes.
podAnnotations: {}
# For all pods, also those of the Jobs.
podLabels: {}
# The user and group of all pods. `auto` leaves them to the platform, as OpenShift requires.
userId: 65532

# The pause between the pods of a rolling update. If the cluster's DNS caches names for more than 30 s, set it to that
# time: a new pod then also waits that much longer for its peers, so that they find it before the next one stops.
minReadySeconds: 5
# `RollingUpdate` goes from the highest pod down. Each new pod waits until it is connected to all voters and has caught
# up. With `OnDelete`, an upgrade restarts no pod: each gets the new settings when you delete it.
updateStrategy: RollingUpdate
# Makes every rolling update wait while a pod is down, also one by Argo CD, kubectl or `helm rollback`. It needs
# Kubernetes 1.30, and the right to create a ValidatingAdmissionPolicy and its binding, which are in no namespace.
# Both stay after `helm uninstall` or a change to `false`, and then have no effect.
#
# Do not delete them if you may need such a policy again. When the last policy of this kind is deleted, an API server
# stops tracking StatefulSets until it restarts, and a new policy would decide by an outdated number of ready pods.
# With older releases of Helm 3, `helm rollback` fails if it would turn the policy on again. Use `helm upgrade` instead.
admissionPolicy: false

tls:
  # Required, unless `insecure` is true: the name of a Secret with ca.crt, admin.crt, admin.key, and node-ID.crt and
  # node-ID.key for each node. Every node's pod can read the whole Secret. Updating the Secret restarts no node.
  secret: ""
  # `allow` also accepts plaintext, while a running cluster switches to TLS. It needs `insecure`.
  mode: require

# Lets the nodes run without required TLS. Every pod that can reach them can then read and write all keys.
insecure: false

# The cluster's settings (docs/settings.md), as in {evict: [db=1], limit: ["shop/:1GiB"], redis-flush: "off"}. A Job applies
# those that you have changed, and restarts no node. One that you delete here returns to its default. The Job takes back
# no change by command. With `kubectl apply`, prune old Jobs, or a return to earlier values starts none.
settings: {}

# Optional: the text of a users file, as in --set-file users=FILE. Without one, manage the users with `synod user`. The file
# needs TLS, and must give the user `admin` the admin right. The chart's Jobs act as that user, and so does `synod` in a pod.
# Whenever the file changes, a Job replaces all users with those in it. The Job fails instead of bringing a removed one back.
# To keep the users but drop the file, upgrade with --reset-then-reuse-values --set users=null
users: null
# The name of a Secret whose key `users` has that file instead. Updating the Secret starts no Job, so also run
# `synod user apply --if-changed`. To switch, use --set usersSecret=NAME,users=
usersSecret: ""

api:
  # Serve the HTTP API on port 7501. If clients come through an Ingress, put its host name in env.SYNOD_HTTP_HOST.
  enabled: false

redis:
  # Accept Redis clients on port 7201, and Sentinel clients on port 7301. The client Service then keeps all connections
  # of a client pod on one node.
  enabled: false
  # The name of a Secret with a password, with which Redis and Sentinel clients sign in WITHOUT TLS, as the user `default`.
  # All other ports still need tls.secret. Unless you give a users file, that user has the rights `write` and `monitor`.
  # Certificates other than the admin's then need `synod user add`. Your own file must have `default`.
  # To change the password, update the Secret, and run `kubectl rollout restart` on the StatefulSet. To require TLS of
  # Redis clients too, set env.SYNOD_REDIS_PLAINTEXT=false.
  passwordSecret: ""
  # The key of the password in that Secret.
  passwordKey: password
  # The settings redis-redeliver and redis-keyspace-events, in the same way as `evict` below.
  redeliver: []
  keyspaceEvents: ""

# The setting evict. Unlike `settings`, this also works before `synod finish-upgrade`, but a change restarts the pods.
# Give a setting in only one place.
evict: []

backup:
  # A cron schedule, such as "0 3 * * *", enables backups. The claim stays when you turn the schedule off.
  # Many storage classes bind a claim only when a pod uses it. `helm install --wait` would then wait for the first
  # backup, so use `kubectl rollout status` instead.
  schedule: ""
  keep: 14
  # The chart creates a volume claim, which `helm uninstall` does not delete, unless you name an existing one.
  existingClaim: ""
  size: 20Gi
  # The default is the default class. Backups must survive the loss of machines, so do not use a local class.
  # Set it together with the first schedule, because the class of a claim cannot change.
  className: ""

archive:
  # Run `synod archive`, which copies the log continuously, so that any moment can be restored. Turning it on restarts
  # no node, and the claim stays when you turn it off. Run the commands that read the archive in this pod, which also
  # runs in maintenance mode.
  enabled: false
  # How far back the archive reaches, in days (14d) or hours (36h). Empty: 14 days, or what an earlier value has kept.
  keep: ""
  # The chart creates a volume claim, which `helm uninstall` does not delete, unless you name an existing one.
  existingClaim: ""
  size: 50Gi
  # The default is the default class. The archive must survive the loss of machines, so do not use a local class.
  className: ""

# Further flags of synodd, as variables: {SYNOD_ELECTION_TIMEOUT: 1s, SYNOD_REDIS_TIMEOUT: 10s}.
env: {}

# Run the pods without starting the nodes, for `synod restore` and `synod salvage`.
maintenance: false
