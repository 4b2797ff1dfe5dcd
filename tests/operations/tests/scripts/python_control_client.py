import time

from proj import add, app, nap


def ask(method, **arguments):
    (reply,) = app.control.broadcast(method, arguments, reply=True, timeout=60, limit=1)
    return reply["w1@box"]


assert app.control.inspect(timeout=60, limit=1).ping() == {"w1@box": {"ok": "pong"}}
running, waiting = nap.delay(), add.delay(1, 2)
while not ask("active"):
    time.sleep(0.1)
ask("revoke", task_id=waiting.id)
ask("revoke", task_id=running.id, terminate=True)
for result in running, waiting:
    try:
        result.get(timeout=60)
    except Exception as error:
        print(type(error).__name__)
app.control.shutdown()
