"""An app that is no worker and uses the broker through a messenger: the scheduler, and the monitor.

| module | purpose |
|---|---|
| `link`, `shield` | the messenger, and signals during its requests |
| `monitor` | the commands `monitor`, `failed`, `limits` and `show` |
| `answers` | what the monitor asks of the app |
"""
