import json
import os
import sys

from celery import Celery
from kombu.compression import decompress

app = Celery(backend=os.environ["BACKEND"])
decode = app.backend.decode


def unpacked(payload):
    start, mark, content_type, body = payload.split(b"\0", 3)
    assert (start, mark) == (b"", b"celery-compressed"), payload
    return decode(decompress(body, content_type.decode()))


app.backend.decode = unpacked
print(json.dumps(app.AsyncResult(sys.argv[1]).get(timeout=60)))
