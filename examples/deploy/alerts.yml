# Alert rules for Prometheus over the metrics of apply-ledger (docs/reference/metrics.md). Thresholds are starting points.
# Every process shows the same state of the ledger, hence max by (url, branch).
groups:
  - name: apply-ledger
    rules:
      - alert: ApplyLedgerAbsent
        expr: absent(apply_ledger_database_up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No apply-ledger process is being scraped.
          description: Nothing is applied or relayed while no worker runs. Start one; commands wait in the database.

      # This counts the workers, because Compose's spare ports are always "down". It expects as many as ran at any time in
      # the last day, so it ends a day after the loss. If your number of workers is fixed, put it after the < instead.
      - alert: ApplyLedgerWorkerMissing
        expr: count(apply_ledger_database_up) < max_over_time(count(apply_ledger_database_up)[1d:1m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A worker has stopped answering. The number of remaining workers is {{ $value }}.
          description: Read its log and start it again. If you have removed it on purpose, silence this for a day.

      # `serve` has no metrics, so prometheus.yml probes it. `up` is 0 if the probe itself cannot run.
      - alert: ApplyLedgerServerDown
        expr: probe_success{job="apply-ledger-serve"} == 0 or up{job="apply-ledger-serve"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The probe of {{ $labels.instance }} is failing.
          description: >-
            The dashboard, the API and webhooks need `apply-ledger serve`. Check that it runs, and that the blackbox
            exporter does.

      - alert: ApplyLedgerDatabaseUnreachable
        expr: apply_ledger_database_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The ledger's database is unreachable from {{ $labels.instance }}.
          description: Nothing is written to a destination without it. Run `apply-ledger doctor` on that host.

      - alert: ApplyLedgerMetricsIncomplete
        expr: apply_ledger_scrape_complete == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The database answers {{ $labels.instance }}, but some metrics cannot be read.
          description: Alerts on syncs, runs and conflicts may not fire. The worker's log names the cause.

      - alert: ApplyLedgerComponentDown
        expr: apply_ledger_component_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Component {{ $labels.component }} of {{ $labels.instance }} is not running.
          description: /readyz of that process names the cause. It restarts automatically once that is fixed.

      # A sync stays in this state while it tries again. last_over_time bridges a failed scrape or a restart of the
      # worker, either of which would start the 15 minutes again. No pass can end a failure during a freeze.
      - alert: ApplyLedgerSyncFailing
        expr: >-
          max by (url, branch, sync) (last_over_time(apply_ledger_sync_state{state="failing"}[5m])) == 1
          unless on (url, branch) apply_ledger_frozen == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} has been failing for 15 minutes.
          description: "`apply-ledger status NAME` shows the error, and what to do."

      # A sync that has never succeeded has the timestamp 0, so `for` is the time allowed for its first pass.
      # Give daily syncs a rule of their own, and exclude configurations that you run by hand with {sync!~"..."}.
      # A document without a schedule has no such timestamp.
      # After a pause or a freeze, `for` is also the time allowed to catch up.
      - alert: ApplyLedgerSyncStale
        expr: >-
          time() - max by (url, branch, sync) (apply_ledger_sync_last_success_timestamp_seconds) > 7200
          unless on (url, branch, sync) apply_ledger_sync_state{state="paused"} == 1
          unless on (url, branch) apply_ledger_frozen == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} to {{ $labels.url }} [{{ $labels.branch }}] has no recent success.
          description: "`apply-ledger status` shows its error or failed writes. Otherwise, check that a worker schedules it."

      - alert: ApplyLedgerSyncProblems
        expr: max by (url, branch, sync) (apply_ledger_sync_problems) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} to {{ $labels.url }} [{{ $labels.branch }}] has had problems for a day.
          description: "`apply-ledger status NAME` lists them, with what to do."

      # Passes succeed in these states, but Infrahub lacks changes that the source asks for.
      - alert: ApplyLedgerSyncBehind
        expr: max by (url, branch, sync) (apply_ledger_sync_state{state=~"waiting|proposed|rejected|pending"}) == 1
        for: 3d
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} to {{ $labels.url }} [{{ $labels.branch }}] has been behind for 3 days.
          description: "`apply-ledger status NAME` names the request, proposal or rejection, and what to do."

      # The rules for stale syncs and waiting commands are silent during a freeze. `for` is longer than a weekend.
      - alert: ApplyLedgerFreezeForgotten
        expr: max by (url, branch) (apply_ledger_frozen{branch!~"apply-ledger-.*"}) == 1
        for: 3d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.url }} [{{ $labels.branch }}] has been frozen for 3 days."
          description: "`apply-ledger status` says who froze it and why. End the freeze, or silence this until it ends."

      - alert: ApplyLedgerKeptEditOld
        expr: max by (url, branch) (apply_ledger_oldest_kept_edit_age_seconds) > 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: A manual edit in {{ $labels.url }} [{{ $labels.branch }}] was kept over 14 days ago.
          description: Its source still has another value. `apply-ledger drift` lists what is left to enter there.

      # The commands from before a freeze get their half hour after it.
      - alert: ApplyLedgerCommandsWaiting
        expr: >-
          max by (url, branch) (apply_ledger_oldest_open_command_age_seconds) > 1800
          unless on (url, branch) max_over_time(apply_ledger_frozen[30m]) == 1
        labels: {severity: warning}
        annotations:
          summary: A command for {{ $labels.url }} [{{ $labels.branch }}] has been open for half an hour.
          description: >-
            Its run is either slow (`apply-ledger runs show RUN`) or blocked. If blocked, the worker logs
            "writer failed" with the reason.

      - alert: ApplyLedgerNoWriter
        expr: >-
          max by (url, branch) (apply_ledger_open_commands) > 0
          unless on (url, branch) max by (url, branch) (apply_ledger_lease_held) == 1
          unless on (url, branch) apply_ledger_frozen == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Commands for {{ $labels.url }} [{{ $labels.branch }}] are open, and no writer holds its lease.
          description: Start a worker that declares this destination.

      # The writer checks a lost response after settle_seconds, which ends most doubts. Keep `for` longer than that.
      - alert: ApplyLedgerWriteInDoubt
        expr: max by (url, branch) (apply_ledger_writes_in_doubt) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A write to {{ $labels.url }} [{{ $labels.branch }}] is in doubt.
          description: >-
            `apply-ledger runs` lists its run. Look at the object, then resume the run or sync its source again
            (docs/how-to/troubleshooting.md#a-run-failed-or-stopped-what-the-states-mean).

      - alert: ApplyLedgerRunNotApplied
        expr: max by (url, branch, status) (delta(apply_ledger_runs{status=~"failed|interrupted"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A run on {{ $labels.url }} [{{ $labels.branch }}] ended as {{ $labels.status }}.
          description: "`apply-ledger runs show RUN` names each finding and what to do next."

      # A stale plan raises no alert here. If no new plan replaces it, the sync is failing.
      # The gauge is compared with its last value in the day before, which covers a refusal right after an outage.
      # The second half covers a new destination whose first run was refused. It requires an earlier value for some
      # other destination, so that old refusals raise no alert when Prometheus first sees the gauge.
      - alert: ApplyLedgerRunRefused
        expr: >-
          max by (url, branch) (apply_ledger_runs_refused_unexpectedly)
            > max by (url, branch) (last_over_time(apply_ledger_runs_refused_unexpectedly[1d] offset 15m))
          or (
            (
              max by (url, branch) (apply_ledger_runs_refused_unexpectedly) > 0
              unless on (url, branch) last_over_time(apply_ledger_runs_refused_unexpectedly[1d] offset 15m)
            )
            and on () last_over_time(apply_ledger_runs_refused_unexpectedly[1d] offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: A run on {{ $labels.url }} [{{ $labels.branch }}] was refused, and its plan was not merely stale.
          description: "`apply-ledger runs` lists the run, and `apply-ledger runs show RUN` names each finding."

      - alert: ApplyLedgerMessageRefused
        expr: >-
          max(apply_ledger_refused_messages_total)
            > max(last_over_time(apply_ledger_refused_messages_total[1d] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: A message on the commit topic was refused.
          description: The Refused page of the dashboard shows its offset and the reason.

      # A working receiver gets its messages within seconds. Route this alert to another channel than that receiver.
      - alert: ApplyLedgerNotificationsFailing
        expr: max by (receiver) (apply_ledger_pending_notifications) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Notifications have not reached {{ $labels.receiver }}, or one of its addresses, for 15 minutes.
          description: Check the service and the receiver's URL (docs/how-to/notifications.md).

      - alert: ApplyLedgerRelayBehind
        expr: >-
          max by (url, branch) (apply_ledger_head_position) - max by (url, branch) (apply_ledger_relay_position) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A Kafka topic is {{ $value }} events behind the log of {{ $labels.url }} [{{ $labels.branch }}].
          description: /readyz of the worker that relays names the cause. The log itself is complete.

      - alert: ApplyLedgerCheckpointOld
        expr: >-
          max by (url, branch) (apply_ledger_head_position) > max by (url, branch) (apply_ledger_checkpoint_position)
          and on (url, branch) max by (url, branch) (apply_ledger_checkpoint_age_seconds) > 86400
        labels: {severity: warning}
        annotations:
          summary: The log of {{ $labels.url }} [{{ $labels.branch }}] has new events and no checkpoint for a day.
          description: Publish one (`apply-ledger checkpoint publish`), or find out why the worker does not.

      - alert: ApplyLedgerNoCheckpoint
        expr: >-
          max by (url, branch) (apply_ledger_head_position) > 0
          and on (url, branch) max by (url, branch) (apply_ledger_checkpoint_position) == 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: No checkpoint was ever published for {{ $labels.url }} [{{ $labels.branch }}].
          description: Without one, an owner of the database can rewrite the log unnoticed (docs/how-to/audit.md#checkpoints).
