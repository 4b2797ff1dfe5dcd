"""An app that turns the fast paths off only in its children."""

from celery import Celery, signals

app = Celery("late_switch", broker="amqp://", backend="cache+memory://")


@signals.worker_process_init.connect
def switch_off(**_):
    app.conf.celeriac_fast_paths = False
