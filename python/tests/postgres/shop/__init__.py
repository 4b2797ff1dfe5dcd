"""A Django project with `celeriac_send_in_transaction`. It imports Celery's task class before celeriac."""

from celery import Celery
from celery.contrib.django.task import DjangoTask  # noqa: F401

import celeriac.postgres  # noqa: F401  # isort: skip

app = Celery("shop", include=["shop.tasks"])
app.config_from_object("django.conf:settings", namespace="CELERY")
