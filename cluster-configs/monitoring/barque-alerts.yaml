# Alerts for Prometheus. Each says what is wrong, how bad it is (`critical`: look
# now; `warning`: look today) and what to do first.
groups:
  - name: barque-group
    rules:
      - alert: BarqueMasterDown
        expr: up{job="barque"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Master {{ $labels.instance }} does not answer"
          action: "Start it again; the cluster works while a majority of masters does."
      - alert: BarqueNoLeader
        expr: max(barque_raft_has_leader{job="barque"}) == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "No master knows a leader: nothing can be read freshly or written"
          action: "See which masters run and reach each other: `barque cluster status`."
      - alert: BarqueNoFaultTolerance
        expr: (max(barque_raft_failures_tolerated{job="barque"}) == 0 or max(barque_raft_voters_connected{job="barque"}) - floor(max(barque_raft_voters{job="barque"}) / 2) <= 1) and max(barque_raft_voters{job="barque"}) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "One more lost master stops the cluster"
          action: "`barque cluster status` says who is missing or unfit, or is not a voter yet: bring it back, or replace it."
      - alert: BarqueMasterUnfit
        expr: max by (instance) (barque_raft_fit{job="barque"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Master {{ $labels.instance }} runs, but cannot write its log or is not in sync with a majority"
          action: "`barque cluster status` names the cause."
      - alert: BarqueUserAtLimit
        expr: sum by (instance, limit) (rate(barque_apiserver_user_limit_refusals_total{job="barque"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses a user who holds too many {{ $labels.limit }}"
          action: "The master's log names the user. Restart the program that leaks them."
      - alert: BarqueLeaderFlaps
        expr: max(increase(barque_raft_leader_changes_total{job="barque"}[15m])) > 4
        labels: { severity: warning }
        annotations:
          summary: "Leadership changed more than four times in 15 minutes"
          action: "Look for slow disks, full CPUs or a bad network: `barque cluster top`."
      - alert: BarqueDiverged
        expr: max by (instance) (barque_raft_diverged{job="barque"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "The state of {{ $labels.instance }} differs from that of a peer"
          action: "Find out which of them is wrong: docs/operate/disaster-recovery.md#diverged-state."
      - alert: BarqueDuplicateMaster
        expr: max by (member, original, copy) (barque_raft_duplicate_master{job="barque"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "Two machines are master {{ $labels.member }}: {{ $labels.original }} and its copy {{ $labels.copy }}"
          action: "Run `barque reset` on the copy: docs/operate/membership.md#a-master-was-cloned."
      - alert: BarqueUpgradeUnfinished
        expr: max(barque_raft_feature_level_read{job="barque"}) > max(barque_raft_feature_level{job="barque"})
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "An upgrade was begun and is not finished: new formats are not written yet"
          action: "Upgrade the masters that `barque cluster status` names, or let them read more (storage.maxFeatureLevel)."
      - alert: BarqueMemberBehind
        expr: max by (member) (barque_raft_member_lag_entries{job="barque"}) > 5000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} entries behind"
          action: "Look at its disk and its network."
      - alert: BarqueSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(barque_raft_log_sync_duration_seconds_bucket{job="barque"}[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Syncs of the log on {{ $labels.instance }} take {{ $value | humanizeDuration }} (p99)"
          action: "Give the data directory a faster disk, or one of its own."
      - alert: BarqueDiskFills
        expr: barque_raft_disk_free_bytes{job="barque"} / barque_raft_disk_size_bytes{job="barque"} < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          action: "Make room, or enlarge it: a full disk takes no writes. Look for old `before-epoch-*` and `damaged` in the data directory."
      - alert: BarqueDiskFull
        expr: max by (instance) (barque_raft_disk_full{job="barque"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no room for writes"
          action: "Make room on its disk; deletions are still taken."
      - alert: BarqueStorageQuotaNearlyFull
        expr: max(barque_storage_used_bytes{job="barque"} / barque_storage_quota_bytes{job="barque"}) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Objects take {{ $value | humanizePercentage }} of the storage quota"
          action: "Delete objects, or give the masters more memory."
      - alert: BarqueStorageQuotaExceeded
        expr: max(barque_storage_used_bytes{job="barque"} / barque_storage_quota_bytes{job="barque"}) >= 1
        labels: { severity: critical }
        annotations:
          summary: "The storage quota is exceeded: writes that add data are refused"
          action: "Stop the client that fills the store and delete its objects; writes resume without a restart."
      - alert: BarqueBackupFails
        expr: barque_backup_failing{job="barque"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot make its scheduled backups"
          action: "Its log says why; see whether the directory in `backup` has room."
      - alert: BarqueBackupOld
        expr: time() - barque_backup_newest_timestamp_seconds{job="barque"} > 2 * barque_backup_period_seconds{job="barque"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The newest scheduled backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          action: "Its log says why; a directory in the network may hang. `barque cluster backup` makes one now."
      - alert: BarqueBackupUploadFails
        expr: barque_backup_upload_failing{job="barque"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot upload backups to the bucket"
          action: "`barque cluster status` says why. `barque cluster backup now` tries again."
      - alert: BarqueBackupUploadOld
        expr: time() - max(barque_backup_newest_upload_timestamp_seconds{job="barque"} > 0) > 3 * max(barque_backup_period_seconds{job="barque"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup in the bucket is {{ $value | humanizeDuration }} old"
          action: "`barque cluster backup list` shows what the masters and the bucket have, and what fails."
      - alert: BarqueClusterProblem
        expr: max by (area) (barque_cluster_problems{job="barque"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has a problem in the area {{ $labels.area }}"
          action: "`barque cluster status` names it, and its remedy."
      - alert: BarqueDuplicateNode
        expr: max by (node, message) (barque_node_duplicate_machine{job="barque"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "Two machines claim to be node {{ $labels.node }}"
          action: "{{ $labels.message }}"
      - alert: BarqueNodesAwaited
        expr: min(barque_nodes_awaited{job="barque"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Pods that must be unique do not start: {{ $value }} nodes have not reported since a restore or recovery"
          action: "`barque cluster status` names them. Start their agents, or declare their machines off."
  - name: barque-api
    rules:
      - alert: BarqueErrors
        expr: sum(rate(apiserver_request_total{job="barque",code=~"5.."}[5m])) / sum(rate(apiserver_request_total{job="barque"}[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of all requests are answered with a server error"
          action: "See the logs of the masters, and which resource it is about on the dashboard."
      - alert: BarqueSlowRequests
        expr: histogram_quantile(0.99, sum by (verb, le) (rate(apiserver_request_duration_seconds_bucket{job="barque",verb!~"WATCH|CONNECT"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.verb }} takes {{ $value | humanizeDuration }} (p99)"
          action: "Look at webhooks, disks and CPUs of the masters."
      - alert: BarqueOverloaded
        expr: sum by (priority_level) (rate(apiserver_flowcontrol_rejected_requests_total{job="barque"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests of level {{ $labels.priority_level }} are turned away"
          action: "Find out who asks so much, or give the level more shares."
      - alert: BarqueWebhookFails
        expr: sum by (name) (rate(apiserver_admission_webhook_request_total{job="barque",code!="200"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Admission webhook {{ $labels.name }} does not answer"
          action: "Repair it, or delete its configuration."
      - alert: BarquePanics
        expr: increase(barque_apiserver_panics_total{job="barque"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Requests on {{ $labels.instance }} ended in a bug"
          action: "Report it, with the log around `a request handler panicked`."
  - name: barque-duties
    rules:
      - alert: BarqueDutyMissing
        # A master that has never run the scheduler has no such series.
        expr: (max(leader_election_master_status{job="barque",name="scheduler"}) or 0 * max(barque_raft_leads{job="barque"})) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No master runs the scheduler"
          action: "See whether there is a leader, and whether `duties` switches it off everywhere."
      - alert: BarqueNodesMissing
        expr: max(apiserver_storage_objects{job="barque",resource="nodes"}) - sum(barque_sessions_open{job="barque"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes are not connected with the masters"
          action: "`kubectl get nodes` says which. See whether the machine runs, and its agent: `journalctl -u barque-agent`."
      - alert: BarquePodsFenced
        expr: sum(increase(barque_fenced_pods_total{job="barque"}[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A node was fenced, and its stateful Pods were released"
          action: "`kubectl get events -A --field-selector reason=Fenced` names them. Check that their replacements run, then repair the node."
      - alert: BarqueFenceCommandFails
        expr: sum(increase(barque_fence_command_failures_total{job="barque"}[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The fence command fails: stateful Pods of a dead node may be waiting"
          action: "The leader's log has its output; see docs/operate/fencing.md#fence-command."
      - alert: BarquePodsWait
        expr: max(scheduler_pending_pods{job="barque",queue="unschedulable"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} Pods find no node"
          action: "`kubectl describe` one of them: its events say which nodes were refused, and why."
      - alert: BarqueQueueGrows
        expr: max by (name) (workqueue_depth{job="barque"}) > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The queue of {{ $labels.name }} holds {{ $value }} keys"
          action: "See the log of the leader for what fails again and again."
      - alert: BarqueDutyPanics
        expr: increase(barque_duty_panics_total{job="barque"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A duty of {{ $labels.instance }} leaves an object alone because of a bug"
          action: "Report it, with the log around `reconciling this object panicked`, which names the object."
      - alert: BarqueLoopFailing
        expr: barque_loop_failing{job="barque",name!="publish"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader's loop {{ $labels.name }} keeps failing"
          action: "`barque cluster status` shows the error."
      - alert: BarquePublishPending
        expr: barque_publish_pending{job="barque"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot publish addresses by {{ $labels.method }}: clients may be sent to a dead machine"
          action: "`kubectl get events -A | grep Publish` and the leader's log say why."
  - name: barque-settings
    rules:
      - alert: BarqueSettingsDiffer
        expr: max by (master, section) (barque_settings_differ{job="barque"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.section }} settings of {{ $labels.master }} differ from those of other masters"
          action: "Clients are treated differently by each master. Run `barque cluster status`, and see docs/operate/cluster-settings.md."
  - name: barque-certificates
    rules:
      - alert: BarqueCertificateExpiresSoon
        expr: min by (instance, certificate) (barque_certificate_expiration_timestamp_seconds{job="barque"}) - time() < 30 * 86400 >= 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Rotate a CA with `barque cluster rotate-ca`. For other certificates, the log says why they were not renewed."
      - alert: BarqueCertificateExpires
        expr: min by (instance, certificate) (barque_certificate_expiration_timestamp_seconds{job="barque"}) - time() < 14 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "It should have been renewed at two thirds of its life: `barque cluster certs` and the log say why not."
      - alert: BarqueIngressCertificateExpires
        # Only the leader has the series, so the range bridges a leader change.
        expr: max by (namespace, secret) (last_over_time(barque_acme_certificate_expiration_timestamp_seconds{job="barque"}[5m])) - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate in Secret {{ $labels.namespace }}/{{ $labels.secret }} expires in {{ $value | humanizeDuration }}"
          action: "Its renewal by ACME fails. `kubectl describe ingress` shows why; see docs/applications/ingress.md#certificates-for-ingresses."
  - name: barque-process
    rules:
      - alert: BarqueFilesRunOut
        expr: process_open_fds{job="barque"} / process_max_fds{job="barque"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its file descriptors"
          action: "Raise the limit (LimitNOFILE), or find out who holds so many connections."
