"""The runners: what runs the tasks of each pool. `choice.py` picks one, `runner.py` has their interface.

| module | pools | tasks run in |
|---|---|---|
| `prefork` | prefork, spawn | children of the main process (`child.py`) |
| `solo` | solo | the main thread |
| `threads` | threads | other threads of the main process |
| `coroutines` | asyncio | one event loop of the main process, with their tracers on `lanes` |
| `green` | gevent, eventlet | greenlets of the main process |
| `celery_pool` | the app's own; any, if a task has its own `Request` or `Strategy` | Celery's pool class |
"""

#: The pools that Celery does not have.
ALIASES = {"asyncio": "celeriac.pools.classes:Asyncio", "spawn": "celeriac.pools.classes:Spawn"}
