"""The main process. As in Celery, it imports the app, runs receivers, bootsteps and logging, and has the pool.

| module | job |
|---|---|
| `worker` | turns Celery's worker class into this main process |
| `loop` | runs the event loop from the report to the exit |
| `requests` | does what the messenger asks for |
| `consumer` | stands for Celery's consumer, in bootsteps and signals |
| `verdict` | decides by the result store how a task has ended |
| `serializer` | forks a process for the app's own serializers |
| `writer` | makes the writes that have waited |
| `probes` | tries whether the app can reach its servers |
| `revokes` | stores tasks as revoked |
| `process_signals` | handles `TERM`, `INT`, `QUIT`, `HUP` and `USR1` |
| `state` | makes `celery.worker.state` show the messenger's state |
"""
