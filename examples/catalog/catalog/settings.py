import os

SECRET_KEY = "only-an-example"
USE_TZ = True
INSTALLED_APPS = ["django_celery_results", "catalog"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": os.environ.get("PGHOST", "127.0.0.1"),
        "PORT": os.environ.get("PGPORT", "5432"),
        "NAME": os.environ.get("PGDATABASE", "catalog"),
        "USER": os.environ.get("PGUSER", "catalog"),
        "PASSWORD": os.environ.get("PGPASSWORD", ""),
    }
}

CELERY_BROKER_URL = "redis://127.0.0.1:6379/0"
CELERY_RESULT_BACKEND = "django-db"
CELERY_RESULT_EXTENDED = True
