"""The options of TLS as py-amqp and redis-py apply them, in the parameters that `crates/tls` reads.

What an app leaves out is taken from an `SSLContext`, because the defaults differ between builds of Python. An
*authority* is a trusted CA certificate. `notes` collects warnings about ignored or weak options.
"""

from __future__ import annotations

import inspect
import os
import ssl
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from ..privacy.servers import HostOfUrl
from .values import Notes, text

#: Parameters of a URL. A list stands for one that is repeated.
Parameters = dict[str, Any]

#: The options that are applied, or that change nothing for the messenger.
AMQP_TLS = {
    "ca_certs", "cert_reqs", "certfile", "ciphers", "context", "do_handshake_on_connect", "keyfile", "server_hostname",
    "server_side", "ssl_version", "suppress_ragged_eofs", "tls_maximum_version", "tls_minimum_version",
}  # fmt: skip
REDIS_TLS = {
    "credential_provider", "ssl_ca_certs", "ssl_ca_data", "ssl_ca_path", "ssl_cert_reqs", "ssl_certfile",
    "ssl_check_hostname", "ssl_ciphers", "ssl_exclude_verify_flags", "ssl_include_verify_flags", "ssl_keyfile",
    "ssl_min_version", "ssl_password",
}  # fmt: skip

#: The transport option that, if false, leaves Redis only the authorities that the app names. kombu ignores it.
TRUST_DEFAULTS = "trust_default_authorities"

TLS_1_0, TLS_1_2, TLS_1_3 = 769, 771, 772  # the numbers of `ssl.TLSVersion`
#: The values of `ssl_version` that allow one version only: `PROTOCOL_TLSv1`, `PROTOCOL_TLSv1_1`, `PROTOCOL_TLSv1_2`.
ONE_VERSION = {3: 769, 4: 770, 5: 771}

ANY_HOST = "the certificate's host name is not checked"
UNVERIFIED = "the certificate is not verified"


def amqp_parameters(given: Any, host: str | None, notes: Notes) -> Parameters:
    """Reads `broker_use_ssl` as py-amqp's `SSLTransport` does, which checks a host name only if one is given."""
    options = known(given if isinstance(given, Mapping) else {}, AMQP_TLS, "broker_use_ssl", notes)
    name = options.get("server_hostname")
    if name is None and "server_hostname" in options:
        # As `establish_connection` in `kombu/transport/pyamqp.py`.
        name = host if host and host != "localhost" else "127.0.0.1"
    # A name that only repeats the URL's host is left out, because a URL from `export-config` may get another host.
    named = None if isinstance(name, HostOfUrl) else name
    if own := options.get("context"):  # the arguments of `ssl.create_default_context`, which replace all other options
        found = authorities(own.get("cafile"), own.get("capath"), own.get("cadata")) or default_authorities()
        checks = {"ssl_check_hostname": bool(own.get("check_hostname")), "ssl_server_hostname": named}
        if not own.get("check_hostname"):
            notes.append(weakness("broker_use_ssl", ANY_HOST, "server_hostname, and check_hostname=True in context"))
        if options.get("ca_certs") and options["ca_certs"] != own.get("cafile"):
            notes.append(weakness("broker_use_ssl", "ca_certs has no effect beside context", "cafile in context"))
        return parameters(default_context(), {**found, **checks})
    protocol = options.get("ssl_version")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT if protocol is None else protocol)
    context.check_hostname = name is not None
    if options.get("cert_reqs") is not None:
        set_verify_mode(context, options["cert_reqs"])
    elif context.verify_mode == ssl.CERT_NONE:
        notes.append(weakness("broker_use_ssl", f"with ssl_version {UNVERIFIED}", "cert_reqs=ssl.CERT_REQUIRED"))
    if context.verify_mode != ssl.CERT_NONE and not context.check_hostname:
        notes.append(weakness("broker_use_ssl", ANY_HOST, "server_hostname, where None means the host of the URL"))
    only = ONE_VERSION.get(context.protocol)
    return parameters(context, {
        **(authorities(options.get("ca_certs")) or default_authorities()),
        "ssl_check_hostname": context.check_hostname,
        "ssl_server_hostname": named,
        "ssl_certfile": options.get("certfile"),
        "ssl_keyfile": options.get("keyfile") if options.get("certfile") else None,
        "ssl_ciphers": options.get("ciphers"),
        "ssl_min_version": only or options.get("tls_minimum_version"),
        "ssl_max_version": only or options.get("tls_maximum_version"),
    })  # fmt: skip


def redis_parameters(given: Mapping[str, Any], setting: str, transport: Mapping[str, Any], notes: Notes) -> Parameters:
    """As `SSLConnection` in `redis/connection.py`. `transport` has the transport options."""
    from redis import SSLConnection

    options = known(given, REDIS_TLS, setting, notes)
    context = default_context()
    # False before redis-py 6.
    checks_host = inspect.signature(SSLConnection).parameters["ssl_check_hostname"].default
    context.check_hostname = bool(options.get("ssl_check_hostname", checks_host))
    set_verify_mode(context, options.get("ssl_cert_reqs", "required"))
    for flag in options.get("ssl_include_verify_flags") or ():
        context.verify_flags |= flag
    for flag in options.get("ssl_exclude_verify_flags") or ():
        context.verify_flags &= ~flag
    found = authorities(options.get("ssl_ca_certs"), options.get("ssl_ca_path"), options.get("ssl_ca_data"))
    notes.extend(weakness(setting, *gap) for gap in redis_gaps(context, options))
    if found and TRUST_DEFAULTS not in transport and context.verify_mode != ssl.CERT_NONE:
        remedy = f"{TRUST_DEFAULTS}=False in broker_transport_options"
        notes.append(weakness(setting, "Python's default authorities are trusted beside the named ones", remedy))
    if not found or str(transport.get(TRUST_DEFAULTS, True)).lower() in ("true", "1", "yes"):
        for name, paths in default_authorities().items():
            found[name] = [*found.get(name, []), *paths]
    password = options.get("ssl_password")
    password = password() if callable(password) else password
    return parameters(context, {
        **found,
        **{name: options.get(name) for name in ("ssl_certfile", "ssl_keyfile", "ssl_ciphers", "ssl_min_version")},
        "ssl_check_hostname": context.check_hostname,
        "ssl_password": password.decode() if isinstance(password, (bytes, bytearray)) else password,
    })  # fmt: skip


def redis_gaps(context: ssl.SSLContext, options: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The checks that are off, each with the option that turns it on."""
    if options.get("ssl_cert_reqs", "required") is None:
        yield UNVERIFIED, "ssl_cert_reqs=ssl.CERT_REQUIRED"
    if context.verify_mode != ssl.CERT_NONE and not context.check_hostname:
        yield ANY_HOST, "ssl_check_hostname=True"
    if version(options.get("ssl_min_version") or context.minimum_version) in range(TLS_1_2):  # it may be no number
        yield "versions before TLS 1.2 are allowed", "ssl_min_version=ssl.TLSVersion.TLSv1_2"


def weakness(setting: str, effect: str, remedy: str) -> str:
    """The warning about a setting that protects less than it seems to."""
    return f"{setting}: {effect}, as in Celery; set {remedy}"


def known(options: Mapping[str, Any], names: set[str], setting: str, notes: Notes) -> dict[str, Any]:
    notes.extend(f"{setting}: {name} is ignored" for name, value in options.items() if value and name not in names)
    return {name: value for name, value in options.items() if name in names}


def default_context() -> ssl.SSLContext:
    """The context of `ssl.create_default_context`, without the time it takes to load the authorities."""
    return ssl.create_default_context(capath=os.devnull)


def set_verify_mode(context: ssl.SSLContext, cert_reqs: Any) -> None:
    """Only what clearly says so turns verification off. For a client, optional means required."""
    if cert_reqs in (None, ssl.CERT_NONE, "none", "CERT_NONE"):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.verify_mode = ssl.CERT_REQUIRED


def authorities(file: Any, folder: Any = None, data: Any = None) -> Parameters:
    """The parameters for these arguments of `load_verify_locations`. Certificates in DER become PEM."""
    if data and not isinstance(data, str):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=data)
        # `get_ca_certs` omits a certificate that is no CA, such as a server's own, so the data is then taken whole.
        data = "".join(map(ssl.DER_cert_to_PEM_cert, context.get_ca_certs(binary_form=True) or [bytes(data)]))
    paths = {"ssl_ca_certs": file, "ssl_ca_path": folder}
    found: Parameters = {name: [text(name, path, [])] for name, path in paths.items() if path}  # `[]` drops notes
    return {**found, "ssl_ca_data": data} if data else found


def default_authorities() -> Parameters:
    """Those of this Python, with `SSL_CERT_FILE` and `SSL_CERT_DIR` as the app has left them."""
    paths = ssl.get_default_verify_paths()
    # It is named even if it does not exist, or the messenger would look for authorities itself.
    folder = os.environ.get(paths.openssl_capath_env, paths.openssl_capath) or os.devnull
    return authorities(paths.cafile if paths.cafile and is_loadable(paths.cafile) else None, folder)


@lru_cache
def is_loadable(file: str) -> bool:
    """Python skips a default file that is empty or invalid."""
    with suppress(OSError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(file)
        return True
    return False


def parameters(context: ssl.SSLContext, given: Parameters) -> Parameters:
    """The given parameters, with the context's values for verification, ciphers and versions where they lack."""
    usual = ":".join(cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] != "TLSv1.3")
    # Python 3.9 has no `security_level`, and keeps OpenSSL's default.
    level = getattr(context, "security_level", 1)
    # The level goes after the ciphers, because OpenSSL understands the word DEFAULT only at the start of a list.
    ciphers = str(given.get("ssl_ciphers") or usual)
    complete = {
        **given,
        "ssl_cert_reqs": "none" if context.verify_mode == ssl.CERT_NONE else "required",
        "ssl_verify_flags": int(context.verify_flags),
        "ssl_ciphers": ciphers if "@SECLEVEL=" in ciphers else f"{ciphers}:@SECLEVEL={level}",
        "ssl_min_version": version(given.get("ssl_min_version") or context.minimum_version),
        "ssl_max_version": version(given.get("ssl_max_version") or context.maximum_version),
    }
    return {
        name: value if isinstance(value, (int, list)) else text(name, value, [])
        for name, value in complete.items()
        if value is not None
    }


def version(given: Any) -> Any:
    """The number of an `ssl.TLSVersion`. The messenger reads or refuses anything else."""
    if not isinstance(given, int):
        return given
    return TLS_1_3 if given == ssl.TLSVersion.MAXIMUM_SUPPORTED else max(int(given), TLS_1_0)
