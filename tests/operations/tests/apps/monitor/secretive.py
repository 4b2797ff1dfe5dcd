"""An app with a password in each place of a URL, and in each kind of setting."""

import os
from urllib.parse import urlsplit

import celeriac  # noqa: F401
from celery import Celery

SERVER = urlsplit(os.environ["BROKER"]).netloc
for name in ("CELERY_BROKER_URL", "CELERY_RESULT_BACKEND"):
    os.environ.pop(name, None)

app = Celery("proj", broker=f"redis://me:hunter2@{SERVER}/0;redis://me:hunter2@{SERVER}/0")
app.conf.update(
    result_backend=f"redis://{SERVER}/1?username=me&password=hunter2",
    celeriac_limits_url=f"redis://me:hunter2@{SERVER}/2",
    celeriac_control_url=f"redis://me:hunter2@{SERVER}/0",
    celeriac_keep_failed=True,
    beat_schedule={"hourly": {"task": "work", "schedule": 3600}},
    shop_url="https://me:hunter2/hunter2@shop.invalid/",
    shop_mirrors=["https://shop.invalid/?a=1&password=hunter2", {"url": ("ftp://me:hunter2@shop.invalid",)}],
    shop_caches="redis://:hunter2@one.invalid,redis://:hunter2@two.invalid",
    shop_bytes=b"amqp://me:hunter2@shop.invalid",
    shop_object=ValueError("amqp://me:hunter2@shop.invalid"),
)


@app.task(name="work", concurrency_limit=1)
def work():
    raise ValueError("out of stock")
