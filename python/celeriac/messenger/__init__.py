"""The messenger is the Rust process that talks to the broker. This package has Python's end of its sockets.

| module | job |
|---|---|
| `link` | starts or adopts the messenger, and receives its requests |
| `calls` | asks the messenger, from any thread |
| `sockets` | finds those of the worker that a thread belongs to |
| `program` | finds the command `celeriac` |
| `carried`, `amqp_fields`, `bodies` | encode the app's values and messages for it |
| `live_stacks`, `growth`, `sends` | tell it where tasks are, how they change the memory, and what they have sent |
"""

from .calls import call, is_connected

__all__ = ["call", "is_connected"]
