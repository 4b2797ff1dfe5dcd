import django
import django.conf

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}
django.conf.settings.configure(INSTALLED_APPS=["django_celery_results"], DATABASES={"default": database})
django.setup()
from django.db import connection, models
from django_celery_results.backends import DatabaseBackend


class JobResult(models.Model):
    class Meta:
        app_label = "proj"


class Backend(DatabaseBackend):
    TaskModel = JobResult
