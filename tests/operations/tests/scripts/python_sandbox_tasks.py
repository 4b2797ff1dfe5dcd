import ctypes
import time


@app.task(bind=True)
def hang(self):
    app.backend.client.rpush(self.request.id, os.getpid())
    time.sleep(600)


def hanging(**options):
    result = hang.apply_async(**options)
    return result, int(app.backend.client.blpop(result.id, 100)[1])


@app.on_after_configure.connect
def periodic(sender, **_):
    if os.environ.get("OLD_PYTHON"):  # as if built for an old C library
        vars(os).pop("pidfd_open", None), vars(os).pop("memfd_create", None)
        sender.add_periodic_task(0.5, add.s(20, 22))


from celery.signals import worker_ready


@worker_ready.connect
def keep_the_link_open(**_):
    if os.environ.get("FORKS_IN_C") and ctypes.PyDLL(None).fork() == 0:
        while os.path.exists(__file__):
            time.sleep(0.1)
        os._exit(0)
