"""Tasks that continue from their last checkpoint. `crates/worker/src/task/resume.rs` has the same for tasks in Rust.

The pure Python wheel has this package too, so of celeriac it imports only `own_settings`.

| module | job |
|---|---|
| `steps`, `loops` | what a task calls |
| `run` | the rules that hold in every call, so that tests find misuse |
| `stored_run` | on a worker: when checkpoints are stored, and where the task stops |
| `store` | their place in the result store |
| `transactions` | whether the task has work that is not committed |
| `workers` | how celeriac's worker and Celery's stop a task |
| `task` | what `resumable=True` adds to a task |
| `testing` | interrupts a task at every checkpoint |
"""

from .loops import each
from .run import CheckpointError
from .steps import idempotency_key, start_over, step
from .task import install

__all__ = ["CheckpointError", "each", "idempotency_key", "start_over", "step"]

install()
