# For `promtool test rules`. Each series has a value a minute, and each test has a case that must not fire.
rule_files: [../../../../../docs/reference/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a monitor that is disconnected or behind, and one that reconnects soon
    interval: 1m
    input_series:
      - {series: 'celeriac_monitor_connected{instance="cut"}', values: 0x10}
      - {series: 'celeriac_monitor_lag_seconds{instance="cut"}', values: 0+60x10}
      - {series: 'celeriac_monitor_connected{instance="slow"}', values: 1x10}
      - {series: 'celeriac_monitor_lag_seconds{instance="slow"}', values: 90x10}
      - {series: 'celeriac_monitor_connected{instance="back"}', values: 0x3 1x7}
      - {series: 'celeriac_monitor_lag_seconds{instance="back"}', values: 0+60x3 0x7}
    alert_rule_test:
      - {alertname: CeleriacMonitorBlind, eval_time: 3m, exp_alerts: []}
      - alertname: CeleriacMonitorBlind
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, instance: cut}
            exp_annotations: &blind
              summary: The monitor is down, disconnected or behind, so its other alerts may stay silent.
          - {exp_labels: {severity: critical, instance: slow}, exp_annotations: *blind}

  - name: a monitor that has ended
    interval: 1m
    input_series:
      - {series: celeriac_monitor_connected, values: 1x10 stale}
    alert_rule_test:
      - {alertname: CeleriacMonitorBlind, eval_time: 10m, exp_alerts: []}
      - alertname: CeleriacMonitorBlind
        eval_time: 17m
        exp_alerts: [{exp_labels: {severity: critical}, exp_annotations: *blind}]

  - name: only a queue with messages needs a consumer
    interval: 1m
    input_series:
      - {series: 'celeriac_monitor_queue_depth{queue="forgotten"}', values: 3x10}
      - {series: 'celeriac_monitor_queue_consumers{queue="forgotten"}', values: 0x10}
      - {series: 'celeriac_monitor_queue_depth{queue="empty"}', values: 0x10}
      - {series: 'celeriac_monitor_queue_consumers{queue="empty"}', values: 0x10}
      - {series: 'celeriac_monitor_queue_depth{queue="busy"}', values: 900x10}
      - {series: 'celeriac_monitor_queue_consumers{queue="busy"}', values: 2x10}
      - {series: 'celeriac_monitor_queue_depth{queue="paused"}', values: 5x10}
      - {series: 'celeriac_monitor_queue_consumers{queue="paused"}', values: 0x10}
      - {series: 'celeriac_monitor_queue_paused{queue="paused"}', values: 1x10}
    alert_rule_test:
      - {alertname: CeleriacQueueWithoutConsumer, eval_time: 4m, exp_alerts: []}
      - alertname: CeleriacQueueWithoutConsumer
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, queue: forgotten}
            exp_annotations: {summary: "Tasks wait in forgotten, and no worker consumes it."}

  - name: a queue that stands still, and one that flows
    interval: 1m
    input_series:
      - {series: 'celeriac_monitor_queue_oldest_seconds{queue="stuck"}', values: 0+60x15}
      - {series: 'celeriac_monitor_queue_oldest_seconds{queue="flowing"}', values: 200x15}
    alert_rule_test:
      - {alertname: CeleriacQueueBehind, eval_time: 10m, exp_alerts: []}
      - alertname: CeleriacQueueBehind
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, queue: stuck}
            exp_annotations: {summary: The oldest task in stuck has waited at least 12m 0s.}

  - name: failures count by name, if they are neither a small share nor few
    interval: 1m
    input_series:
      - {series: 'celeriac_monitor_runs_total{task="broken",queue="a",state="failed"}', values: 0+2x30}
      - {series: 'celeriac_monitor_runs_total{task="broken",queue="b",state="succeeded"}', values: 0+6x30}
      - {series: 'celeriac_monitor_runs_total{task="broken",queue="a",state="retried"}', values: 0+100x30}
      - {series: 'celeriac_monitor_runs_total{task="busy",queue="a",state="failed"}', values: 0+2x30}
      - {series: 'celeriac_monitor_runs_total{task="busy",queue="a",state="succeeded"}', values: 0+100x30}
      - {series: 'celeriac_monitor_runs_total{task="rare",queue="a",state="failed"}', values: 0x10 1x20}
    alert_rule_test:
      - {alertname: CeleriacTaskFailing, eval_time: 5m, exp_alerts: []}
      - alertname: CeleriacTaskFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, task: broken}
            exp_annotations: {summary: broken fails in 25% of its runs.}

  - name: a task that is overdue for a while, and then one that stays so
    interval: 1m
    input_series:
      - {series: celeriac_monitor_overdue_tasks, values: 1x3 0x3 1x10}
    alert_rule_test:
      - {alertname: CeleriacTaskOverdue, eval_time: 3m, exp_alerts: []}
      - alertname: CeleriacTaskOverdue
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: A task runs far longer than usual. The monitor's overview links to its stack.}

  - name: steady growth is a leak, and a cache or a trickle is none
    interval: 1m
    input_series:
      - {series: 'celeriac_monitor_memory_growth_bytes{task="leak",queue="a"}', values: 0+5000000x60}
      - {series: 'celeriac_monitor_memory_growth_bytes{task="cache",queue="a"}', values: 0x10 500000000x50}
      - {series: 'celeriac_monitor_memory_growth_bytes{task="trickle",queue="a"}', values: 0+1000000x60}
    alert_rule_test:
      - {alertname: CeleriacTaskLeaking, eval_time: 42m, exp_alerts: []}
      - alertname: CeleriacTaskLeaking
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, task: leak}
            exp_annotations: {summary: leak makes its processes grow by over 100 MB an hour.}

  - name: a worker that never gets ready, and one that starts slowly
    interval: 1m
    input_series:
      - {series: 'celeriac_worker_ready{instance="stuck"}', values: 0x20}
      - {series: 'celeriac_worker_ready{instance="slow"}', values: 0x10 1x10}
    alert_rule_test:
      - {alertname: CeleriacWorkerNotReady, eval_time: 10m, exp_alerts: []}
      - alertname: CeleriacWorkerNotReady
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: stuck}
            exp_annotations: {summary: The worker at stuck fails its readiness check.}

  - name: one rejected message fires for a quarter of an hour
    interval: 1m
    input_series:
      - {series: 'celeriac_messages_rejected_total{instance="w1",reason="unregistered"}', values: 0x4 1x30}
      - {series: 'celeriac_messages_rejected_total{instance="w1",reason="invalid"}', values: 7x35}
    alert_rule_test:
      - alertname: CeleriacMessagesRejected
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1, reason: unregistered}
            exp_annotations: {summary: The worker at w1 rejects unregistered tasks.}
      - {alertname: CeleriacMessagesRejected, eval_time: 25m, exp_alerts: []}

  - name: a limit store that is down, and comes back without its data
    interval: 1m
    input_series:
      - {series: 'celeriac_limits_store_up{instance="worker"}', values: 0x4 1x70}
      - {series: 'celeriac_limits_last_loss_timestamp_seconds{instance="worker"}', values: 0x4 300x70}
    alert_rule_test:
      - {alertname: CeleriacLimitsStoreDown, eval_time: 1m, exp_alerts: []}
      - alertname: CeleriacLimitsStoreDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: worker}
            exp_annotations: {summary: "The limit store does not answer, so limited tasks wait."}
      - {alertname: CeleriacLimitsStoreLostData, eval_time: 3m, exp_alerts: []}
      - alertname: CeleriacLimitsStoreLostData
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, instance: worker}
            exp_annotations: {summary: The limit store has lost data. Tasks that waited there may never run.}
      - {alertname: CeleriacLimitsStoreLostData, eval_time: 70m, exp_alerts: []}
