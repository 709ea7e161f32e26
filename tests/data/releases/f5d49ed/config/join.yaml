# Every option is explained in docs/reference/configuration.md.
id: 2
name: m2
dataDir: /srv/m2/data
zone: zone-m2
role: voter
api:
  listen: 127.0.0.1:7020
connections:
  drainDelayMs: 3000
  drainTimeoutMs: 10000
  goawayChance: 0.001
  maxAgeMinutes: 30
  maxRequestsInFlight: 1024
cluster:
  listen: 127.0.0.1:7021
  advertise: 127.0.0.1:7021
members: []
leadership:
  preferredZones: []
  slowDiskMs: 1000
  slowPeersMs: 1000
  settleMs: 3000
  pauseMs: 10000
tls:
  ca: /srv/m2/pki/ca.crt
  certificate: /srv/m2/pki/master.crt
  key: /srv/m2/pki/master.key
frontProxy:
  ca: /srv/m2/pki/front-proxy/ca.crt
  certificate: /srv/m2/pki/front-proxy.crt
  key: /srv/m2/pki/front-proxy.key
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
  encryptionKeys: /srv/m2/pki/encryption.keys
upgrades:
  enabled: true
