"""Django's async queries, with the results in its database."""

import os
from urllib.parse import urlparse

import django
from celery import Celery

URL = urlparse(os.environ["DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": URL.path[1:],
        "USER": URL.username,
        "PASSWORD": URL.password,
        "HOST": URL.hostname,
        "PORT": URL.port,
    }
}
INSTALLED_APPS = ["django_celery_results"]
os.environ.update(DJANGO_SETTINGS_MODULE="proj", CELERY_RESULT_BACKEND="django-db")
django.setup()
app = Celery("proj")


@app.task(bind=True)
async def own_state(self):
    from django_celery_results.models import TaskResult

    self.update_state(state="PROGRESS")
    return (await TaskResult.objects.aget(task_id=self.request.id)).status


@app.task
def in_transaction():
    with django.db.transaction.atomic():
        return own_state.apply(throw=True).result
