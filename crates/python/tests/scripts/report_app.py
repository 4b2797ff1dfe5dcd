from datetime import timedelta

from celery import Celery
from kombu import Exchange, Queue, binding

app = Celery("proj", broker="amqp://me:s3cret@one//;amqp://me:s3cret@two:1234//")
media = Exchange("media", "topic", durable=False)
app.conf.update(
    task_queues=[
        Queue("video", media, routing_key="video.#", queue_arguments={"x-queue-type": "quorum"}),
        Queue(
            "audio",
            bindings=[binding(media, "audio"), binding(Exchange("all", "fanout"), "")],
            durable=False,
            queue_arguments={"x-dead-letter-exchange": "dead", "x-custom": 1},
        ),
        Queue("plain", Exchange("plain"), routing_key="plain", max_priority=7, expires=10, message_ttl=2.5),
    ],
    accept_content=["json", "application/x-own"],
    task_acks_late=1,
    task_time_limit="90",
    task_soft_time_limit=timedelta(minutes=1),
    task_default_rate_limit=0.5,
    broker_use_ssl={"ca_certs": "/ca & co.pem", "cert_reqs": 0},
    broker_connection_retry=False,
    event_queue_prefix="seen",
    control_queue_ttl=30,
    worker_prefetch_multiplier=9,
    celeriac_gossip_beat=1.5,
)


@app.task(rate_limit="10/m", acks_late=False, reject_on_worker_lost=True, max_retries=None, time_limit=5)
def add(x, y):
    return x + y
