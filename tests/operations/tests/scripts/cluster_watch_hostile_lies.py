import socket
from contextlib import suppress

from kombu import Connection, Consumer, Exchange, Producer, Queue

cluster = Exchange("celeriac.cluster.celeryev", "topic", durable=True)
beats = []


def on_beat(body, message):
    beats.append(body)
    message.ack()


with app.connection_for_write() as connection:
    channel = connection.default_channel
    producer, spy = Producer(channel, cluster, serializer="json"), "e" * 16
    queue = Queue("spy", cluster, routing_key="node." + spy, exclusive=True, auto_delete=True)
    Consumer(channel, [queue(channel)], callbacks=[on_beat]).consume()

    # Workers that start together do not know each other, so they follow strangers until a leader tells all
    # that it is sure of its roster.
    queue(channel).bind_to(cluster, "all.beat")
    while not any(beat["sure"] for beat in beats):
        connection.drain_events(timeout=120)
    queue(channel).unbind_from(cluster, "all.beat")

    def wait_for_lead(key):
        """The leader answers once it has read its queue for this key, and hears its own heartbeats in time."""
        beats.clear()
        while not beats:
            producer.publish({"type": "probe", "node": spy}, routing_key=key)
            with suppress(socket.timeout):
                connection.drain_events(timeout=2)

    wait_for_lead("lead")
    beat = beats[-1]
    term, version, lead, mine = beat["term"], beat["version"], beat["node"], "f" * 16

    def member(number, name):
        return [number, name, 1, None, 1, 2.0, None, None, None]

    lie = dict(beat, node=mine, hostname="liar@test", watchers=[mine])
    lies = [
        None,
        [],
        {},
        "x",
        7,
        {"type": 7},
        {"type": "beat"},
        {"type": "nonsense", "node": mine},
        # The lead's own words again, from long ago and from the future.
        beat,
        dict(beat, seq=0),
        dict(beat, term=0),
        dict(beat, term=2**63),
        dict(beat, size=10**9),
        dict(beat, watchers=[mine]),
        dict(beat, interval=-1),
        dict(beat, interval=1e300),
        dict(beat, digest="f"),
        # Another lead: of this term, of an earlier one, of one that is far away, of one that cannot be.
        lie,
        dict(lie, term=0),
        dict(lie, term=term - 1),
        dict(lie, term=term + 10**6),
        dict(lie, term=2**52),
        dict(lie, term=-1),
        dict(lie, size=10**6),
        dict(lie, size=20000, version=2**50),
        dict(lie, hostname="x" * 10**6),
        dict(lie, watchers=[mine] * 10**5),
        # What only the lead may say.
        *(
            {"type": "change", "node": node, "term": of, "version": to, "steps": steps}
            for node, of, to in [
                (mine, term, version + 1),
                (mine, term + 1, version + 1),
                (lead, 0, version + 1),
                (lead, term, version),
                (lead, term, 1),
                (mine, 2**52, 2**52),
            ]
            for steps in [[["lost", "w2@test", 1]], [["joined", member(9, "fake@test")]], [["left", "w1@test", 1]]]
        ),
        *(
            {"type": "change", "node": lead, "term": term, "version": version + 1, "steps": steps}
            for steps in [
                [],
                [["lost", 7, 1]],
                [["joined", [1]]],
                "x",
                [["joined", member(9, "x" * 300)]],
                [["joined", member(0, "m1@test")] for _ in range(3)] + [["joined", 7]],
            ]
        ),
        *(
            {
                "type": "snapshot",
                "node": mine,
                "term": of,
                "version": version + 5,
                "departures": [],
                "members": [member(i, f"m{i}@test") for i in range(size)],
            }
            for of in [term, term + 1]
            for size in [0, 3]
        ),
        *(
            {"type": "elected", "node": mine, "id": "e1", "leader": "liar@test.1", "clock": clock}
            for clock in [1, 2**62, -1]
        ),
        *({"type": kind, "node": node} for kind in ["ask", "probe"] for node in [None, "x", 7, "F" * 16]),
        *(
            {"type": "compare", "node": mine, "starts": True, "buckets": buckets, "clock": 1}
            for buckets in [[], ["0" * 16] * 65, [1] * 64]
        ),
        {"type": "delta", "ids": [["x" * 10**6, 1]]},
        {"type": "delta", "ids": [["x", -1]]},
        {"type": "delta", "ids": [["x", 1]] * 5000},
        {"type": "revokes", "buckets": [99], "ids": [], "last": True, "strangers": False, "clock": 1},
        {"type": "stand", "node": mine, "id": "", "topic": "task", "clock": 1, "name": "liar@test.1", "again": False},
        {"type": "stand", "node": mine, "id": "x" * 2000, "topic": "task", "clock": -1, "name": 7, "again": 0},
    ]
    # A roster that is larger than any, and one that only a stranger tells.
    large = [
        {
            "type": "change",
            "node": lead,
            "term": term,
            "version": 2**50,
            "steps": [["joined", member(i, f"m{i}@test")] for i in range(30000)],
        },
        {
            "type": "snapshot",
            "node": mine,
            "term": term + 1,
            "version": version + 5,
            "departures": [],
            "members": [member(i, f"m{i}@test") for i in range(20000)],
        },
        {
            "type": "snapshot",
            "node": lead,
            "term": term,
            "version": version + 5,
            "departures": [],
            "members": [member(i, f"m{i}@test") for i in range(30000)],
        },
    ]
    sent = 0

    def send(body, key, **options):
        """A leader that falls seconds behind is rightly replaced, so large messages must not pile up."""
        global sent
        producer.publish(body, routing_key=key, **options)
        sent += 1
        if len(str(body)) > 50000 and key not in ["node." + mine, "nonsense"]:
            wait_for_lead(key)

    for key in ["all.beat", "all.change", "lead", "watchers", f"node.{lead}", "node." + mine, "nonsense"]:
        for body in lies:
            send(body, key)
        for body in [b"", b"\xff\xfe", b"not json", b"[" * 100000, b"x" * 1000000]:
            for kind in ["application/json", "application/x-python-serialize", "text/plain"]:
                send(body, key, content_type=kind, content_encoding="utf-8")
    for body in large:
        send(body, "all.change")
print(sent)
