import os

from celery import signals


def told(name, show):
    def receiver(sender=None, **arguments):
        with open("told", "a") as file:
            print(name, type(sender).__name__, show(arguments), file=file)

    getattr(signals, name).connect(receiver, weak=False)


told("celeryd_init", lambda told: told["options"]["concurrency"])
told("worker_init", lambda told: "")
told("worker_ready", lambda told: "")
told("heartbeat_sent", lambda told: "")
told("task_received", lambda told: (told["request"].name, told["request"].id, told["request"].args))
told("task_rejected", lambda told: (told["message"].headers.get("mine"), told["message"].payload, repr(told["exc"])))
told(
    "task_unknown", lambda told: (told["name"], told["id"], type(told["exc"]).__name__, told["message"].headers["task"])
)
told("task_revoked", lambda told: (told["request"].id, told["terminated"], told["signum"], told["expired"]))
told("worker_shutting_down", lambda told: (told["sig"], told["how"], told["exitcode"]))
told("worker_shutdown", lambda told: "")
