import json
import os
import sys

from celery import Celery

app = Celery(backend=os.environ["BACKEND"])
app.conf.update(result_serializer=os.environ["SERIALIZER"], result_accept_content=[os.environ["SERIALIZER"]])
seen = []
for id in sys.argv[1:]:
    result = app.AsyncResult(id)
    value = result.get(timeout=60, propagate=False)
    if isinstance(value, Exception):
        cls = type(value)
        value = [cls.__module__, cls.__qualname__, list(value.args)]
    else:
        value = repr(value)
    seen.append(
        [
            result.state,
            value,
            result.traceback,
            str(result.date_done),
            result.name,
            result.args,
            result.kwargs,
            result.worker,
            result.retries,
            result.queue,
            [child.id for child in result.children or []],
        ]
    )
print(json.dumps(seen))
