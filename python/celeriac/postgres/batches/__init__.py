"""Stores the messages of a group, a chord or a chain in few commits, with their writes to the result store.

Celery builds and publishes each message as ever, but the broker hands it to a `Batch`. Everything is stored when
`apply_async` returns.

Each module uses only those that follow it:

    workflows   wraps Celery's methods that send a workflow
    batch       collects the messages, and stores them
    callers     tells Celery's own sends from those of the app's code
    writes      the writes that may travel with messages, also in a caller's transaction
    worker      what a worker's guards have to say and to know
"""
