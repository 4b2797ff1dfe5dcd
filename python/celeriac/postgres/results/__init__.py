"""PostgreSQL as a result backend. The files in `sql/results` are the contract with the Rust store, `crates/results`.

Each module uses only those that follow it:

    status                  tells an unknown task from a waiting or a running one
    backend                 what Celery calls
    chords, details         the results of a chord's header, and what the view `task` shows of a call
    watch, listener         waits for states, and shares the process's connection among those who wait
    location, errors        which database it is, and how it fails
"""
