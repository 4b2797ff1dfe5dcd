"""Ways to set up TLS. As an app it has the one that `SETUP` names.

As a script it puts TLS in front of the broker, with one port for each setup. It then prints a line for
each setup: its name, its URL, whether it should work, and whether it works with a sender's connection.
"""

from __future__ import annotations

import asyncio
import copy
import json
import os
import ssl
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import celeriac  # noqa: F401
from celery import Celery

FILES = Path(os.environ["CERTIFICATES"])
CA, SELF, HASHED, V1, V1_KEY, WITH_KEY, CLIENT, LOCKED = (
    str(FILES / name)
    for name in ("ca.pem", "self.pem", "hashed", "v1.pem", "v1.key", "with-key.pem", "client.pem", "locked.key")
)
NAMED = {"ca_certs": CA, "server_hostname": "localhost"}
TRUSTED = {"ssl_ca_certs": CA}

#: The server, `broker_use_ssl`, and whether it works. In place of the setting, text is the query of the URL. Keys in
#: capitals are environment variables. The server `mutual` wants a certificate, and `old` has one cipher of TLS 1.2.
SETUPS: dict[str, dict[str, tuple[str, Any, bool]]] = {
    "amqp": {
        "wrong authority": ("server", {"ca_certs": SELF, "SSL_CERT_FILE": CA}, False),
        "wrong host": ("other", NAMED, False),
        "no host is named": ("other", {"ca_certs": CA, "cert_reqs": ssl.CERT_REQUIRED}, False),
        "the name localhost": ("server", {"ca_certs": CA}, True),
        "no host check": ("other", {"context": {"cafile": CA, "check_hostname": False}}, True),
        "the host of the URL": ("other", {"ca_certs": CA, "server_hostname": None}, False),
        "true": ("server", True, False),
        "SSL_CERT_DIR": ("server", {"SSL_CERT_DIR": HASHED}, True),
        "no verification": ("self", {"cert_reqs": ssl.CERT_NONE}, True),
        "optional": ("self", {"ca_certs": CA, "cert_reqs": ssl.CERT_OPTIONAL}, False),
        "only a version": ("self", {"ssl_version": ssl.PROTOCOL_TLSv1_2}, False),
        "self-signed": ("self", {**NAMED, "ca_certs": SELF}, True),
        "no SAN": ("no-san", NAMED, True),
        "v1 server": ("v1", NAMED, True),
        "v1 client": ("mutual", {**NAMED, "certfile": V1, "keyfile": V1_KEY}, True),
        "key in certfile": ("mutual", {**NAMED, "certfile": WITH_KEY}, True),
        "other ciphers": ("old", {**NAMED, "ciphers": "ECDHE+AES128"}, False),
        "the default ciphers": ("old", {**NAMED, "ciphers": "DEFAULT"}, True),
        "a lower level": ("server", {**NAMED, "ciphers": "DEFAULT:@SECLEVEL=1"}, True),
        "CBC and P-521": ("rare", NAMED, True),
        "context": ("server", {"context": {"capath": HASHED, "check_hostname": True}, "server_hostname": None}, True),
    },
    "redis": {
        "wrong authority": ("server", {"ssl_ca_certs": SELF}, False),
        "wrong host": ("other", TRUSTED, False),
        "no host check": ("other", f"ssl_ca_certs={CA}&ssl_check_hostname=false", True),
        "no options": ("self", "", False),
        "true": ("self", True, False),
        "no verification": ("self", "ssl_cert_reqs=none", True),
        "cert_reqs None": ("self", {"ssl_cert_reqs": None}, True),
        "optional": ("self", {**TRUSTED, "ssl_cert_reqs": "optional"}, False),
        "SSL_CERT_FILE counts too": ("server", {"ssl_ca_certs": SELF, "SSL_CERT_FILE": CA}, True),
        "ca_data": ("no-san", {"ssl_ca_data": Path(CA).read_text()}, True),
        "ca_data in DER": ("self", {"ssl_ca_data": ssl.PEM_cert_to_DER_cert(Path(SELF).read_text())}, True),
        "ca_path": ("v1", {"ssl_ca_path": HASHED}, True),
        "v1 client": ("mutual", {**TRUSTED, "ssl_certfile": V1, "ssl_keyfile": V1_KEY}, True),
        "key in certfile": ("mutual", {**TRUSTED, "ssl_certfile": WITH_KEY}, True),
        "password": (
            "mutual",
            {**TRUSTED, "ssl_certfile": CLIENT, "ssl_keyfile": LOCKED, "ssl_password": "word"},
            True,
        ),
        "the default ciphers": ("old", {**TRUSTED, "ssl_ciphers": "DEFAULT"}, True),
        "min_version": ("old", {**TRUSTED, "ssl_min_version": ssl.TLSVersion.TLSv1_3}, False),
        "a CRL is missing": ("server", {**TRUSTED, "ssl_include_verify_flags": [ssl.VERIFY_CRL_CHECK_LEAF]}, False),
    },
}
PLAIN = urlsplit(os.environ.pop("CELERY_BROKER_URL"))


def make_app(name: str, url: str) -> Celery:
    made = Celery("proj", broker=url)
    made.conf.update(broker_connection_retry_on_startup=False, broker_connection_timeout=60)
    options = copy.deepcopy(SETUPS[PLAIN.scheme][name][1])
    if isinstance(options, dict):
        os.environ.update({key: options.pop(key) for key in list(options) if key.isupper()})
    if not isinstance(options, str):
        made.conf.broker_use_ssl = options
    return made


def works_with_celery(name: str, url: str) -> bool:
    with mock.patch.dict(os.environ), make_app(name, url).connection_for_read() as conn:
        try:
            conn.channel()
        except Exception as error:
            if "SSL" not in str(error):
                raise
            assert "VERIFY_FAILED" not in str(error) or "trust any" in str(error), error
            return False
        return True


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
    writer.close()


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    from_broker, to_broker = await asyncio.open_connection(PLAIN.hostname, PLAIN.port)
    await asyncio.gather(forward(reader, to_broker), forward(from_broker, writer))


def server_context(server: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    files = "server" if server in ("mutual", "old", "rare") else server
    context.load_cert_chain(FILES / f"{files}.pem", FILES / f"{files}.key")
    if server == "mutual":
        context.load_verify_locations(CA)
        context.verify_mode = ssl.CERT_REQUIRED
    if server == "old":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-ECDSA-AES256-GCM-SHA384")
    if server == "rare":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-ECDSA-AES256-SHA384")
        context.set_ecdh_curve("secp521r1")
    return context


def main() -> None:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever).start()
    listen = partial(asyncio.start_server, relay, "127.0.0.1", 0)
    for name, (server, options, works) in SETUPS[PLAIN.scheme].items():
        listener = asyncio.run_coroutine_threadsafe(listen(ssl=server_context(server)), loop).result()
        user, at, _ = PLAIN.netloc.rpartition("@")
        url = f"{PLAIN.scheme}s://{user}{at}localhost:{listener.sockets[0].getsockname()[1]}{PLAIN.path}"
        url += f"?{options}" if options and isinstance(options, str) else ""
        print(json.dumps([name, url, works, works_with_celery(name, url)]))
    print("listening")
    threading.Event().wait()


if __name__ == "__main__":
    main()
else:
    app = make_app(os.environ["SETUP"], os.environ["SETUP_URL"])
    app.conf.broker_transport_options = json.loads(os.environ.get("TRANSPORT_OPTIONS", "{}"))
