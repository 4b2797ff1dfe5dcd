"""Stands in for Google's token servers, for a proxy and for Pub/Sub with TLS, and writes credentials files.

Pub/Sub refuses each call and names the caller. Each token says how it was obtained.
"""

from __future__ import annotations

import json
import select
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import grpc
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from google.auth import jwt

key = rsa.generate_private_key(65537, 2048)
renewals, uses = count(1), count(1)


class Web(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert self.headers["Metadata-Flavor"] == "Google"
        self.grant("metadata" if self.path.startswith("/computeMetadata/v1/") else None)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        form = json.loads(body) if body.startswith("{") else dict(parse_qsl(body))
        if self.path == "/exchange":
            assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:token-exchange"
            self.grant(f"exchanged-{form['subject_token']}")
        elif self.path.endswith(":generateAccessToken"):
            expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3600))
            caller = self.headers["Authorization"].removeprefix("Bearer ")
            self.answer(200, {"accessToken": f"impersonated-by-{caller}", "expireTime": expiry})
        elif form["refresh_token"] == "revoked":
            # The first token is revoked after one call, and the first renewal is refused.
            number = next(renewals)
            self.grant(None if number == 2 else f"token-{number}")
        else:
            self.grant(f"refreshed-{form['refresh_token']}")

    def do_CONNECT(self) -> None:
        sys.stdout.write(f"tunnel to {self.path} for {self.headers['Proxy-Authorization']}\n")
        self.send_response(200)
        self.end_headers()
        with socket.create_connection(("127.0.0.1", port)) as service:
            other = {service: self.connection, self.connection: service}
            while True:
                source = select.select(list(other), [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                other[source].sendall(data)

    def grant(self, token: str | None) -> None:
        if token is None:
            return self.answer(400, {"error": "invalid_grant"})
        kind = "urn:ietf:params:oauth:token-type:access_token"
        self.answer(200, {"access_token": token, "token_type": "Bearer", "issued_token_type": kind, "expires_in": 3600})

    def answer(self, status: int, body: dict[str, Any]) -> None:
        self.send_response(status)
        self.send_header("Metadata-Flavor", "Google")
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def refuse(_: bytes, rpc: grpc.ServicerContext) -> bytes:
    headers = dict(rpc.invocation_metadata())
    token = headers.get("authorization", "").removeprefix("Bearer ")
    if token == "token-1":
        return b"" if next(uses) == 1 else rpc.abort(grpc.StatusCode.UNAUTHENTICATED, "revoked")
    if token.count(".") == 2:
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        token = f"signed-by-{jwt.decode(token, public, clock_skew_in_seconds=60)['iss']}"
    rpc.abort(grpc.StatusCode.PERMISSION_DENIED, f"no role for {token}, paid by {headers.get('x-goog-user-project')}")


class Service(grpc.GenericRpcHandler):
    def service(self, _: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(refuse)


web = ThreadingHTTPServer(("127.0.0.1", 0), Web)
url = f"http://127.0.0.1:{web.server_port}"
account = {
    "type": "service_account",
    "project_id": "shop",
    "client_email": "worker@example.test",
    "private_key_id": "1",
    "private_key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    "token_uri": url,
}
user = {"type": "authorized_user", "client_id": "id", "client_secret": "none", "refresh_token": "ann", "token_uri": url}
federation = {
    "type": "external_account",
    "audience": "//iam.example.test/projects/1/locations/global/workloadIdentityPools/pool/providers/cluster",
    "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
    "token_url": f"{url}/exchange",
    "credential_source": {"file": "subject.txt"},
}
impersonation = {"service_account_impersonation_url": f"{url}/v1/projects/-/serviceAccounts/worker:generateAccessToken"}
files = {
    "account.json": account,
    "user.json": user,
    "login/application_default_credentials.json": {**user, "refresh_token": "bob", "quota_project_id": "billing"},
    "revoked.json": {**user, "refresh_token": "revoked"},
    "federation.json": {**federation, "quota_project_id": "pool"},
    "federated-account.json": {**federation, **impersonation},
    "impersonation.json": {"type": "impersonated_service_account", "source_credentials": user, **impersonation},
    "unknown.json": {"type": "password"},
}
Path("login").mkdir()
for name, content in files.items():
    Path(name).write_text(json.dumps(content))
Path("subject.txt").write_text("pod")
Path("gcloud").write_text("#!/bin/sh\necho printed\n")
Path("gcloud").chmod(0o755)

server = grpc.server(ThreadPoolExecutor(1), [Service()])
identity = tuple(Path(path).read_bytes() for path in sys.argv[1:])
port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([identity]))
server.start()
print(f"localhost:{port} 127.0.0.1:{web.server_port}", flush=True)
web.serve_forever()
