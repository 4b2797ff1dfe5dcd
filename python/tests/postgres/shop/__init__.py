"""A Django project with `celeriac_send_in_transaction`. It imports Celery's task class before celeriac."""

from contextlib import suppress

from celery import Celery

# Discovery imports this package with Celery 5.3 too.
with suppress(ImportError):
    import celery.contrib.django.task  # noqa: F401

import celeriac.postgres  # noqa: F401  # isort: skip

app = Celery("shop", include=["shop.tasks"])
app.config_from_object("django.conf:settings", namespace="CELERY")
