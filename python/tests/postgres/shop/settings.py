import os
from urllib.parse import urlsplit

URL = urlsplit(os.environ["DATABASE"])
LOGIN = {"USER": URL.username, "PASSWORD": URL.password, "HOST": URL.hostname, "PORT": URL.port, "NAME": URL.path[1:]}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "ATOMIC_REQUESTS": True, **LOGIN}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_celery_results"]
SECRET_KEY = "none"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "shop.client"

CELERY_BROKER_URL = os.environ["BROKER"]
CELERY_RESULT_BACKEND = "django-db"
CELERY_CELERIAC_SEND_IN_TRANSACTION = True
