from celery.beat import BeatLazyFunc
from kombu import Exchange, Queue

app.conf.task_queues = [Queue("celery"), Queue("mail", Exchange("post", "topic"), "mail.#", max_priority=9)]
app.conf.task_routes = {"tick": {"queue": "mail"}}
app.conf.task_send_sent_event = True
options = {
    "serializer": "pickle",
    "compression": "zlib",
    "priority": 3,
    "expires": 3600,
    "headers": {"for": ["ü", 1.5]},
}
from datetime import timedelta

long_ago = app.now() - timedelta(hours=2)
add("routed", 3600, args=[{1}, BeatLazyFunc(abs, -7)], kwargs={"é": None}, options=options, last_run_at=long_ago)
