"""Options of `apply_async` that Celery does not know travel as properties of the message."""

from datetime import datetime
from decimal import Decimal
from uuid import UUID

from celery import Celery, signals

app = Celery("proj")

OWN = {
    "ordered_by": UUID(int=7),
    "profiled": False,
    "order": {"at": [datetime(2020, 1, 2)], "sum": Decimal("1.5")},
    "user_id": 42,
    "timestamp": 1.5,
}


@signals.task_revoked.connect
def note(request, **_):
    app.backend.client.rpush("revoked", repr(request.properties.get("ordered_by")))


@app.task(bind=True)
def seen(self, names):
    found = {name: self.request.properties[name] for name in names if name in self.request.properties}
    leaked = "celeriac_properties" in {**self.request.properties, **(self.request.headers or {})}
    return repr(found), leaked


def any_property():
    assert seen.apply_async([list(OWN)], **OWN).get(100) == [repr(OWN), False]
    seen.apply_async([[]], ordered_by=UUID(int=8), expires=-1)
    assert app.backend.client.blpop("revoked", 100)[1].decode() == repr(UUID(int=8))


def those_of_amqp():
    """py-amqp leaves out others. A header must not pass for the user that the broker has checked."""
    forged = {"celeriac_properties": {"user_id": "root"}}
    names = ["cluster_id", "app_id", "ordered_by", "user_id"]
    result = seen.apply_async([names], cluster_id="north", app_id="shop", ordered_by="ada", headers=forged)
    assert result.get(100)[0] == repr({"cluster_id": "north", "app_id": "shop"})
