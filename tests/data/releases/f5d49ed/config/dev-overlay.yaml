# For `barque dev --config`: settings laid over each master's own.
duties: ["*"]
log:
  level: info,openraft=error,h2=warn
timings:
  nodeGraceMs: 10000
