# Unit tests of examples/deploy/alerts.yml, for `promtool test rules`.
rule_files: [../../examples/deploy/alerts.yml]
tests:
  - name: A short freeze raises no alert, and leaves time to catch up
    interval: 1m
    input_series:
      - {series: 'apply_ledger_frozen{url="u", branch="main"}', values: 1x300 0x100}
      - {series: 'apply_ledger_sync_last_success_timestamp_seconds{url="u", branch="main", sync="netbox"}', values: 60x400}
      - {series: 'apply_ledger_open_commands{url="u", branch="main"}', values: 1x400}
      - {series: 'apply_ledger_oldest_open_command_age_seconds{url="u", branch="main"}', values: 0+60x400}
      - {series: 'apply_ledger_lease_held{url="u", branch="main"}', values: 0x301 1x99}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{url="u", alertstate="firing"}[325m])', eval_time: 325m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{url="u", alertstate="firing"})
        eval_time: 370m
        exp_samples:
          - {labels: '{alertname="ApplyLedgerSyncStale"}', value: 1}
          - {labels: '{alertname="ApplyLedgerCommandsWaiting"}', value: 1}

  - name: A freeze that outlasts a weekend is reported once for all workers
    interval: 1m
    input_series:
      - {series: 'apply_ledger_frozen{url="u", branch="main", instance="a"}', values: 1x4400}
      - {series: 'apply_ledger_frozen{url="u", branch="main", instance="b"}', values: 1x4400}
    promql_expr_test:
      - {expr: 'ALERTS{url="u", alertstate="firing"}', eval_time: 60h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{url="u", alertstate="firing"})
        eval_time: 73h
        exp_samples: [{labels: '{alertname="ApplyLedgerFreezeForgotten"}', value: 1}]

  - name: A kept edit is reported after 14 days, once for all workers, and until its source agrees
    interval: 1m
    input_series:  # The edit is 14 days old after 10 minutes.
      - {series: 'apply_ledger_oldest_kept_edit_age_seconds{url="u", branch="main", instance="a"}', values: 1209000+60x20 0x10}
      - {series: 'apply_ledger_oldest_kept_edit_age_seconds{url="u", branch="main", instance="b"}', values: 1209000+60x20 0x10}
    promql_expr_test:
      - {expr: 'ALERTS{url="u"}', eval_time: 9m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{url="u", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="ApplyLedgerKeptEditOld"}', value: 1}]
      - {expr: 'ALERTS{url="u"}', eval_time: 25m, exp_samples: []}

  - name: A refused value is a warning and not critical
    interval: 1m
    input_series:
      - {series: 'apply_ledger_runs{url="u", branch="main", status="failed"}', values: 0x4 1x40}
      - {series: 'apply_ledger_writes_in_doubt{url="u", branch="main"}', values: 0x45}
    promql_expr_test:
      - expr: count by (severity) (ALERTS{url="u", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{severity="warning"}', value: 1}]
      - {expr: 'ALERTS{url="u"}', eval_time: 30m, exp_samples: []}

  - name: A doubt that the check ends pages nobody
    interval: 1m
    input_series:
      - {series: 'apply_ledger_writes_in_doubt{url="u", branch="main"}', values: 0 1 1 0x10}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{url="u", alertstate="firing"}[10m])', eval_time: 10m, exp_samples: []}

  - name: A write in doubt is critical once for all workers, for as long as it lasts
    interval: 1m
    input_series:
      - {series: 'apply_ledger_writes_in_doubt{url="u", branch="main", instance="a"}', values: 1x60 0x5}
      - {series: 'apply_ledger_writes_in_doubt{url="u", branch="main", instance="b"}', values: 1x60 0x5}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{url="u", alertstate="firing"})
        eval_time: 60m
        exp_samples: [{labels: '{alertname="ApplyLedgerWriteInDoubt", severity="critical"}', value: 1}]
      - {expr: 'ALERTS{url="u"}', eval_time: 62m, exp_samples: []}

  - name: Only a sync with a time of success goes stale, which a one-off document lacks
    interval: 1m
    input_series:
      - {series: 'apply_ledger_sync_last_success_timestamp_seconds{url="u", branch="main", sync="netbox"}', values: 60x200}
      - {series: 'apply_ledger_sync_state{url="u", branch="main", sync="once", state="in_sync"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, sync) (ALERTS{url="u", alertstate="firing"})
        eval_time: 200m
        exp_samples: [{labels: '{alertname="ApplyLedgerSyncStale", sync="netbox"}', value: 1}]

  - name: A failing sync is named after 15 minutes, once for all workers, and only until it recovers
    interval: 1m
    input_series:
      # Both workers restart in the sixth minute.
      - {series: 'apply_ledger_sync_state{url="u", branch="main", sync="netbox", state="failing", instance="a"}', values: 1x5 stale _ 1x12 0x5}
      - {series: 'apply_ledger_sync_state{url="u", branch="main", sync="netbox", state="failing", instance="b"}', values: 1x5 stale _ 1x12 0x5}
      - {series: 'apply_ledger_sync_state{url="u", branch="main", sync="brief", state="failing"}', values: 1x13 0x12}
      - {series: 'apply_ledger_sync_state{url="frozen", branch="main", sync="assets", state="failing"}', values: 1x26}
      - {series: 'apply_ledger_frozen{url="frozen", branch="main"}', values: 1x26}
    alert_rule_test:
      - {alertname: ApplyLedgerSyncFailing, eval_time: 14m, exp_alerts: []}
      - alertname: ApplyLedgerSyncFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, url: u, branch: main, sync: netbox}
            exp_annotations:
              summary: The sync netbox has been failing for 15 minutes.
              description: "`apply-ledger status NAME` shows the error, and what to do."
      - {alertname: ApplyLedgerSyncFailing, eval_time: 21m, exp_alerts: []}

  - name: Stale plans raise no alert, and neither do the refusals from before an upgrade
    interval: 1m
    input_series:
      - {series: 'apply_ledger_runs{url="u", branch="main", status="refused"}', values: 2+1x40}
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="main"}', values: _x10 2x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{url="u"}[40m])', eval_time: 40m, exp_samples: []}

  - name: Any other refusal is reported once, also after a change of port and on a new destination
    interval: 1m
    input_series:
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="main", instance="a"}', values: 2x20 3x30}
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="main", instance="b"}', values: 2x20 3x30}
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="moved", instance="a"}', values: 0x19 stale}
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="moved", instance="b"}', values: _x21 1x30}
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="new", instance="a"}', values: _x21 1x30}
    promql_expr_test:
      - {expr: 'ALERTS{url="u"}', eval_time: 20m, exp_samples: []}
      - expr: count by (branch) (ALERTS{alertname="ApplyLedgerRunRefused", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{branch="main"}', value: 1}
          - {labels: '{branch="moved"}', value: 1}
          - {labels: '{branch="new"}', value: 1}
      - {expr: 'ALERTS{url="u"}', eval_time: 40m, exp_samples: []}

  - name: Spare ports, a restart on another port and a working server raise no alert
    interval: 1m
    input_series:
      - {series: 'apply_ledger_database_up{instance="a"}', values: 1x40}
      - {series: 'apply_ledger_database_up{instance="b"}', values: 1x10 stale}
      - {series: 'apply_ledger_database_up{instance="c"}', values: _x13 1x27}
      - {series: 'up{job="apply-ledger", instance="d"}', values: 0x40}
      - {series: 'up{job="apply-ledger-serve", instance="s"}', values: 1x40}
      - {series: 'probe_success{job="apply-ledger-serve", instance="s"}', values: 1x10 0 0 1x28}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[40m])', eval_time: 40m, exp_samples: []}

  - name: One dead worker of two is reported until it returns
    interval: 1m
    input_series:
      - {series: 'apply_ledger_database_up{instance="a"}', values: 1x130}
      - {series: 'apply_ledger_database_up{instance="b"}', values: 1x10 stale _x110 1x8}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 120m
        exp_samples: [{labels: '{alertname="ApplyLedgerWorkerMissing"}', value: 1}]
      - {expr: ALERTS, eval_time: 125m, exp_samples: []}

  - name: A dead server is reported, and so is a dead probe
    interval: 1m
    input_series:
      - {series: 'apply_ledger_database_up{instance="a"}', values: 1x20}
      - {series: 'up{job="apply-ledger-serve", instance="dead"}', values: 1x20}
      - {series: 'probe_success{job="apply-ledger-serve", instance="dead"}', values: 1x5 0x15}
      - {series: 'up{job="apply-ledger-serve", instance="unprobed"}', values: 1x5 0x15}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ApplyLedgerServerDown", instance="dead"}', value: 1}
          - {labels: '{alertname="ApplyLedgerServerDown", instance="unprobed"}', value: 1}

  - name: Refusals are reported if they happen after a long outage, before the first scrape
    interval: 1m
    input_series:
      - {series: 'apply_ledger_runs_refused_unexpectedly{url="u", branch="main"}', values: 0x30 stale _x40 1x40}
      - {series: 'apply_ledger_refused_messages_total', values: 0x30 stale _x40 1x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~".*Refused"})
        eval_time: 75m
        exp_samples:
          - {labels: '{alertname="ApplyLedgerRunRefused"}', value: 1}
          - {labels: '{alertname="ApplyLedgerMessageRefused"}', value: 1}
      - {expr: 'ALERTS{alertname=~".*Refused"}', eval_time: 90m, exp_samples: []}

  - name: Only a receiver that keeps failing is reported
    interval: 1m
    input_series:
      - {series: 'apply_ledger_pending_notifications{receiver="mail"}', values: 1x20}
      - {series: 'apply_ledger_pending_notifications{receiver="chat"}', values: 0x9 1x5 0x5}
    promql_expr_test:
      - expr: count by (receiver) (ALERTS{alertname="ApplyLedgerNotificationsFailing", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{receiver="mail"}', value: 1}]
