# Where the cluster sends its findings; see docs/reference/receivers.md. Keep what you need, then run:
#   barque cluster config set notifications.receiversFile=./receivers.yaml
cluster: production
heartbeat: https://heartbeat.example.com/ping/TOKEN
receivers:
  - name: pager
    minSeverity: critical
    webhook:
      url: https://pager.example.com/alertmanager
      bearerToken: TOKEN
  - name: chat
    applications: true
    slack:
      url: https://chat.example.com/hooks/TOKEN
  - name: phone
    minSeverity: warning
    text:
      url: https://ntfy.example.com/TOPIC
  - name: ops
    email:
      server: smtp.example.com:587
      username: barque@example.com
      password: 'PASSWORD'
      from: Barque <barque@example.com>
      to: [ops@example.com]
