# The agent of one node (`barque agent --config agent.yaml`). Every option is
# explained in docs/reference/configuration.md.
nodeName: worker-1
dataDir: /var/lib/barque-agent
masters: ["10.0.0.1:6444", "10.0.0.2:6444", "10.0.0.3:6444"]
# Made with `barque certs node`.
tls:
  ca: /etc/barque/pki/ca.crt
  cert: /etc/barque/pki/worker-1.crt
  key: /etc/barque/pki/worker-1.key
# Where masters fetch logs and reach into containers: they must get through.
logsListen: 0.0.0.0:10250
runtime:
  docker: {}
# No sandbox containers, where Docker allows it (docs/reference/sandboxes.md).
mountNamespaces: true
zones: [zone-a]
# For Pods that opt in to automatic failover (docs/operate/fencing.md).
defaults: 4
fencing: {watchdog: softdog, leaseSeconds: 10}
# Stop Pods in order when the machine shuts down (docs/operate/node-resources.md).
shutdown: {gracePeriodSeconds: 45, criticalPodsSeconds: 15}
