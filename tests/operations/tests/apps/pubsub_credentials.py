"""Stands in for Google's token server and for Pub/Sub with TLS. It refuses each call, and names the token."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import grpc
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from google.auth import jwt

key = rsa.generate_private_key(65537, 2048)


class Tokens(BaseHTTPRequestHandler):
    def do_POST(self):
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        claims = jwt.decode(form["assertion"][0], public, clock_skew_in_seconds=60)
        self.send_response(200)
        self.end_headers()
        token = f"{claims['iss']}/{claims['scope'].rsplit('/')[-1]}"
        self.wfile.write(json.dumps({"access_token": token, "expires_in": 3600}).encode())


class Service(grpc.GenericRpcHandler):
    def service(self, call):
        reason = f"no role for {dict(call.invocation_metadata).get('authorization')}"
        return grpc.unary_unary_rpc_method_handler(lambda _, rpc: rpc.abort(grpc.StatusCode.PERMISSION_DENIED, reason))


tokens = HTTPServer(("127.0.0.1", 0), Tokens)
account = {
    "type": "service_account",
    "client_email": "worker@example.test",
    "private_key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    "token_uri": f"http://127.0.0.1:{tokens.server_port}/token",
}
Path("account.json").write_text(json.dumps(account))
server = grpc.server(ThreadPoolExecutor(1), [Service()])
identity = tuple(Path(path).read_bytes() for path in sys.argv[1:])
port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([identity]))
server.start()
print(f"localhost:{port}", flush=True)
tokens.serve_forever()
