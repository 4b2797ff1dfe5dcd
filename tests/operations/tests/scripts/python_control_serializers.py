import pickle
import time

from kombu.serialization import register

register(
    "mine",
    lambda value: pickle.dumps(value)[::-1],
    lambda data: pickle.loads(data[::-1]),
    content_type="application/x-mine",
    content_encoding="binary",
)
name = os.environ["SERIALIZER"]
app.conf.update(task_serializer=name, accept_content=[name], result_serializer="json", result_accept_content=["json"])


@app.task
def nap():
    time.sleep(600)
