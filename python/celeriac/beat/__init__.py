"""The scheduler: Celery's beat service, with a messenger that shares the schedule (`crates/beat/README.md`).

| module | purpose |
|---|---|
| `embedded` | starts the service for `worker -B`; `start/beat.py` does that for `celeriac beat` |
| `service` | chooses one of the next two, or leaves Celery's scheduler as it is |
| `shared` | in place of Celery's own scheduler classes: the messenger decides what is due |
| `leased` | runs any other class while the messenger holds the lease |
| `start` | starts the messenger (`client/link.py`) |
| `entries`, `producer`, `schedule_file` | describe entries, capture messages, read and write Celery's file |
"""
