"""RabbitMQ's virtual hosts, by its management plugin."""

from __future__ import annotations

import base64
import json
import urllib.request
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlsplit

#: Where rejected and expired messages go; the mailboxes of workers and monitors are left out.
DEAD = "dead"
POLICY = {
    "pattern": "^(?!dead|celeryev|.*pidbox|.*reply)",
    "apply-to": "queues",
    "definition": {"dead-letter-exchange": DEAD},
}


@dataclass(frozen=True)
class Broker:
    """A RabbitMQ server."""

    #: Without a virtual host.
    url: str
    management: str

    @property
    def address(self) -> tuple[str, int]:
        parts = urlsplit(self.url)
        return parts.hostname or "127.0.0.1", parts.port or 5672

    @property
    def version(self) -> str:
        return str(self.ask("GET", "overview")["rabbitmq_version"])

    def vhost(self, name: str, port: int | None = None) -> str:
        """The URL of a virtual host, by way of another port if one is given."""
        parts = urlsplit(self.url)
        host, own = self.address
        return f"amqp://{parts.username}:{parts.password}@{host}:{port or own}/{name}"

    def create(self, name: str) -> None:
        """Makes an empty virtual host in which messages that are rejected or expire go to the queue `dead`."""
        self.delete(name)
        self.ask("PUT", f"vhosts/{name}", {})
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        self.ask("PUT", f"permissions/{name}/{urlsplit(self.url).username}", everything)
        self.ask("PUT", f"exchanges/{name}/{DEAD}", {"type": "fanout", "durable": True})
        self.ask("PUT", f"queues/{name}/{DEAD}", {"durable": True})
        self.ask("POST", f"bindings/{name}/e/{DEAD}/q/{DEAD}", {"routing_key": ""})
        self.ask("PUT", f"policies/{name}/{DEAD}", POLICY)

    def delete(self, name: str) -> None:
        self.ask("DELETE", f"vhosts/{name}")

    def queues(self, name: str) -> list[dict[str, Any]]:
        """The queues of tasks, and `dead`."""
        found = self.ask("GET", f"queues/{name}")
        hidden = ("celeryev", "pidbox", "reply", "celery_delayed", "celeriac.recovery.", ".revokes.")
        return [queue for queue in found if not any(word in queue["name"] for word in hidden)]

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """What the management plugin answers; what is not there is `None`."""
        parts = urlsplit(self.url)
        login = base64.b64encode(f"{parts.username}:{parts.password}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.management}/api/{quote(path)}", data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                text = answer.read()
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise
        return json.loads(text) if text else None
