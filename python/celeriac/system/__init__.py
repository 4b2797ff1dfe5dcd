"""What any process needs of the operating system and the interpreter. Importing a module of it loads nothing of Celery.

| module | job |
|---|---|
| `identity`, `titles` | make a process look like the command `celery`, to libraries and to `ps` |
| `marks` | say how the command was started |
| `module_path` | puts the current folder first |
| `green` | patches Python for gevent or eventlet |
| `processes` | watches the children of a process |
| `job_signals` | tells any thread that the running job has been signalled |
| `stacks` | reads and prints the stacks of threads |
"""
