import os
import signal

from proj import add, hang, hanging


def show(result):
    print(type(result.get(100, propagate=False)).__name__)


result, pid = hanging()
os.kill(pid, signal.SIGKILL)
show(result)
show(hang.apply_async(time_limit=0.2))
result, _ = hanging()
result.revoke(terminate=True)
show(result)
print(add.delay(2, 2).get(100))
