"""The stand-in for Celery's worker that an app's bootsteps and receivers of signals get.

It is Celery's own class, so an app sees what it knows, in the order that its version of Celery has: loader, settings,
`celeryd_init`, queues, `worker_init`, logging, `celeryd_after_setup`. It has only the app's steps.
"""

import warnings

from celery.apps import worker as celery_worker
from celery.utils.nodenames import default_nodename, host_format
from celery.worker import state
from kombu.asynchronous import Hub

from . import blueprint, green, parent, proxies
from .consumer import Consumer


def install_request_sets():
    """Makes `celery.worker.state` show the parent's requests. This comes before the app can import the sets."""
    state.active_requests = proxies.Requests("active")
    state.reserved_requests = proxies.Requests("reserved", "active")


class Worker(celery_worker.Worker):
    """A worker that is set up, and does not work."""

    class Blueprint(blueprint.Blueprint):
        name = "Worker"

    #: The name of the pool, which may be one that Celery does not have.
    pool_name = "prefork"
    pool = autoscaler = beat = hub = timer = None
    process_task, _persistence = blueprint.Missing(), blueprint.Missing()

    def __init__(self, app, pool="prefork", hostname=None, **arguments):
        self.pool_name = pool
        super().__init__(
            app=app,
            hostname=host_format(default_nodename(hostname)),
            pool_cls=pool if pool in ("solo", "threads", *green.LIBRARIES) else "prefork",
            use_eventloop=True,
            quiet=True,
            **arguments,
        )
        self.consumer = Consumer(self)
        self.consumer.blueprint.apply(self.consumer, **self.options)

    def on_init_blueprint(self):
        """Adds what Celery's own steps would, before the app's steps are created."""
        super().on_init_blueprint()
        self.hub = Hub()
        self.timer = self.hub.timer
        self.pool = proxies.Pool(self)
        self.autoscaler = proxies.Autoscaler() if self.autoscale else None
        if self.app.conf.worker_pool in green.LIBRARIES:
            from celery.worker.components import W_POOL_SETTING

            warnings.warn(UserWarning(W_POOL_SETTING))

    def setup_defaults(self, autoscale=None, **arguments):
        super().setup_defaults(**arguments)
        self.autoscale = autoscale
        self.max_concurrency, self.min_concurrency = autoscale or (None, self.concurrency)

    def install_platform_tweaks(self, worker):
        """The parent is who gets signals."""

    def begin(self):
        """What the worker does before its steps start."""
        self.on_start()

    @property
    def active_requests(self):
        return state.active_requests

    def stats(self):
        return {**parent.call("stats"), **self.steps_info()}

    def steps_info(self):
        """What the app's steps add to `inspect stats`."""
        return {**self.blueprint.info(self), **self.consumer.blueprint.info(self.consumer)}

    def stop(self, in_sighandler=False, exitcode=None):
        parent.call("exit", code=exitcode, cold=False)

    def terminate(self, in_sighandler=False):
        parent.call("exit", code=None, cold=True)

    def banner(self):
        """What the worker prints when it starts."""
        cls, self.pool_cls = self.pool_cls, self.pool_name
        try:
            return self.startup_info() + (self.extra_info() or "")
        except ImportError:  # the broker's library, which only the app itself would need
            return ""
        finally:
            self.pool_cls = cls
