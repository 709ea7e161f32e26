# Every option is explained in docs/reference/configuration.md.
address: 127.0.0.1
certificateCheckSeconds: 300
clusterDns: []
clusterDomain: cluster.local
dataDir: /srv/n1/data
defaults: 4
fenceAfterSeconds: null
labels: {}
log:
  json: false
  level: info,openraft=error,h2=warn
logsListen: 0.0.0.0:10250
masters:
- 127.0.0.1:7011
- 127.0.0.1:7021
- 127.0.0.1:7031
maxPods: 110
mountNamespaces: true
nodeName: n1
region: null
reservedCpu: null
reservedMemory: null
runtime:
  docker:
    allowedUnsafeSysctls: []
    logMaxBytes: 10485760
    logMaxFiles: 5
    network: bridge
    seccompDefault: false
    socket: /var/run/docker.sock
sessionsPerConnection: 100
shutdown:
  criticalPodsSeconds: 15
  gracePeriodSeconds: 45
tls:
  ca: /srv/n1/ca.crt
  cert: /srv/n1/agent.crt
  key: /srv/n1/agent.key
  serverName: barque-master
upgrades:
  enabled: true
zones:
- zone-n1
