"""PostgreSQL as a result backend. The files in `sql/results` are the contract with the Rust store, `crates/results`.

Each module uses only those that follow it:

    backend                 what Celery calls
    chords, details         the results of a chord's header, and what the view `task` shows of a call
    callers                 the methods that wait for results
    watch, waiter           the thread that reads for all waits of a process, and the pace of each
    location                which database it is
    keys, errors            ids, and failures
"""
