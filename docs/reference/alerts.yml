# Alert rules for Prometheus. Name this file under `rule_files`, and adapt the thresholds to your tasks.
groups:
  # These need `celeriac monitor`, and workers with -E.
  - name: celeriac-monitor
    rules:
      - alert: CeleriacMonitorBlind
        expr: celeriac_monitor_connected == 0 or celeriac_monitor_lag_seconds > 60 or absent(celeriac_monitor_connected)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The monitor is down, disconnected or behind, so its other alerts may stay silent.

      - alert: CeleriacQueueWithoutConsumer
        expr: |
          celeriac_monitor_queue_depth > 0 and celeriac_monitor_queue_consumers == 0
          unless celeriac_monitor_queue_paused == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Tasks wait in {{ $labels.queue }}, and no worker consumes it.

      - alert: CeleriacQueueBehind
        expr: celeriac_monitor_queue_oldest_seconds > 300 unless celeriac_monitor_queue_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The oldest task in {{ $labels.queue }} has waited at least {{ $value | humanizeDuration }}.

      # A retry is neither a failure nor a success.
      - alert: CeleriacTaskFailing
        expr: |
          sum without (queue, state) (increase(celeriac_monitor_runs_total{state="failed"}[15m]))
            / sum without (queue, state) (increase(celeriac_monitor_runs_total{state=~"failed|succeeded"}[15m])) > 0.1
          and sum without (queue, state) (increase(celeriac_monitor_runs_total{state="failed"}[15m])) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.task }} fails in {{ $value | humanizePercentage }} of its runs."

      - alert: CeleriacTaskOverdue
        expr: celeriac_monitor_overdue_tasks > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A task runs far longer than usual. The monitor's overview links to its stack.

      # It must still grow, so a task that has filled a cache once does not count.
      - alert: CeleriacTaskLeaking
        expr: |
          sum without (queue) (delta(celeriac_monitor_memory_growth_bytes[1h])) > 100e6
          and sum without (queue) (delta(celeriac_monitor_memory_growth_bytes[15m])) > 10e6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.task }} makes its processes grow by over 100 MB an hour."

  # These need workers with --http.
  - name: celeriac-workers
    rules:
      - alert: CeleriacWorkerNotReady
        expr: celeriac_worker_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The worker at {{ $labels.instance }} fails its readiness check.

      - alert: CeleriacMessagesRejected
        expr: increase(celeriac_messages_rejected_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The worker at {{ $labels.instance }} rejects {{ $labels.reason }} tasks.

  # These need the monitor, or workers with --http.
  - name: celeriac-limits
    rules:
      - alert: CeleriacLimitsStoreDown
        expr: celeriac_monitor_limits_store_up == 0 or celeriac_limits_store_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The limit store does not answer, so limited tasks wait.

      - alert: CeleriacLimitsStoreLostData
        expr: |
          time() - (celeriac_monitor_limits_last_loss_timestamp_seconds > 0) < 3600
          or time() - (celeriac_limits_last_loss_timestamp_seconds > 0) < 3600
        labels: {severity: critical}
        annotations:
          summary: The limit store has lost data. Tasks that waited there may never run.
