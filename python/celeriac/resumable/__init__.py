"""Tasks that continue from their last checkpoint. `crates/worker/src/task/resume.rs` has the same for tasks in Rust.

The pure Python wheel has this package too, so of celeriac it imports only `compat` and `task_logs`, which is
empty there.

| module | job |
|---|---|
| `steps`, `loops`, `cleanup` | what a task calls |
| `sources`, `queries` | where the items of a loop come from |
| `position`, `states` | how far a loop has come |
| `run`, `scope` | the rules that hold in every call, so that tests find misuse |
| `key_order` | notices sources that skip items |
| `stored_run` | on a worker: when checkpoints are stored, and where the task stops |
| `message` | whether a message continues a call |
| `record`, `saver`, `store` | the checkpoints in the result store |
| `transactions`, `uncommitted`, `orm_hooks`, `sqlalchemy_hooks` | whether the task has work that is not committed |
| `observers` | keeps Sentry and OpenTelemetry from taking a handover for an error |
| `workers` | how celeriac's worker and Celery's stop a task |
| `task` | what `resumable=True` adds to a task |
| `testing` | hands one call over at every checkpoint |
| `pytest_option` | interrupts all calls of a test suite |
"""

from .cleanup import is_handover
from .loops import each
from .run import CheckpointError
from .steps import idempotency_key, start_over, step
from .task import install

__all__ = ["CheckpointError", "each", "idempotency_key", "is_handover", "start_over", "step"]

install()
