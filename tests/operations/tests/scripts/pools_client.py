import json
import sys

from proj import app, hold, meet, nap


def ended(result):
    try:
        return result.get(timeout=60)
    except Exception as error:
        return type(error).__name__


def meeting(count):
    results = [meet.delay(count) for _ in range(count)]
    return len({result.get(timeout=60) for result in results})


def ask(method, **arguments):
    [reply] = app.control.broadcast(method, arguments, reply=True, timeout=20, limit=1)
    return reply["w1@box"]
