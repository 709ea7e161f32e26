# Every option is explained in docs/reference/configuration.md.
id: 4
name: w1
dataDir: /srv/w1/data
zone: zone-w1
role: witness
api:
  listen: 127.0.0.1:7040
connections:
  drainDelayMs: 3000
  drainTimeoutMs: 10000
  goawayChance: 0.001
  maxAgeMinutes: 30
  maxRequestsInFlight: 1024
cluster:
  listen: 127.0.0.1:7041
  advertise: 127.0.0.1:7041
members: []
leadership:
  preferredZones: []
  slowDiskMs: 1000
  slowPeersMs: 1000
  settleMs: 3000
  pauseMs: 10000
tls:
  ca: /srv/w1/pki/ca.crt
  certificate: /srv/w1/pki/master.crt
  key: /srv/w1/pki/master.key
auth:
  anonymous: false
  bootstrapTokens: true
  serviceAccounts:
    issuer: https://kubernetes.default.svc.cluster.local
    acceptedIssuers: []
    audiences: []
    jwksUri: ''
    verificationKeys: []
    extendExpiration: true
  authorization:
    modes:
    - Node
    - RBAC
admission:
  enable: []
  disable: []
  podSecurity:
    enforce: privileged
    audit: privileged
    warn: privileged
    exemptUsernames: []
    exemptNamespaces: []
    exemptRuntimeClasses: []
  mountTokens: true
  notReadyTolerationSeconds: 300
  unreachableTolerationSeconds: 300
  eventRateLimit:
    limits: []
  podNodeSelector: {}
  podTolerationRestriction:
    default: []
    whitelist: []
duties:
- '*'
scheduler: {}
log:
  level: info,openraft=error,h2=warn
  json: false
tracing:
  sampleRatio: 0.01
timings:
  heartbeatMs: 50
  electionMinMs: 150
  electionMaxMs: 300
  nodeGraceMs: 10000
  requestTimeoutMs: 30000
defaults: 4
services:
  clusterIpRange: 10.96.0.0/16
  nodePortRange: 30000-32767
podNetworks:
  clusterCidrs:
  - 10.244.0.0/16
  nodeMaskSizeIpv4: 24
  nodeMaskSizeIpv6: 64
  backend: vxlan
autoscaling:
  periodSeconds: 15
  tolerance: 0.1
  cpuInitializationSeconds: 300
  readinessDelaySeconds: 30
  downscaleStabilizationSeconds: 300
storage:
  reserveMib: 64
  snapshotEntries: 10000
  encryptionKeys: /srv/w1/pki/encryption.keys
upgrades:
  enabled: true
