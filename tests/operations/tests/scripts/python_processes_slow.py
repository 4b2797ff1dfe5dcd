import time
from pathlib import Path

from celery.signals import worker_process_init

app.conf.update(worker_proc_alive_timeout=1, worker_max_tasks_per_child=1)


@worker_process_init.connect
def load(**_):
    before = len(list(Path().glob("started-*")))
    Path(f"started-{os.getpid()}").touch()
    while before == 1:
        time.sleep(1)
