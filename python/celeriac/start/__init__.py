"""How commands start. A worker ends up in Celery's `Worker.start`, which `main/worker.py` replaces.

| way | modules |
|---|---|
| `celeriac -A proj worker` | `launch`, then `command` |
| `celeriac -A proj check` | `check`, then the same |
| `celeriac -A proj inspect`, and Celery's other commands | `celerys` |
| `celeriac -A proj beat`, `monitor` and other commands that only use the app | `beat` |
| `celeriac multi` | `multi` |
| `celeriac run COMMAND` | `sitecustomize`, then `program` |
| `celeriac.install()` | `program`, which installs `hook` and adds `subcommands` to Celery's command |

`bootstrap.py` calls `prepare` of the first module, removes the package from the module path, and calls the result.
Before that, `system/identity.py` makes a process that imports the app look like the command `celery`.
`demo`, `has_celery` and `plugin` only answer a question about the interpreter.
"""
