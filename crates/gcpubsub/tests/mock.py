"""A subscription that answers as Pub/Sub does and its emulator does not. It prints each call.

The arguments choose its behaviour:

- `empty-pulls`: pulls find nothing, and only a stream gets the backlog
- `partial-pulls`: a response has at most 100 messages, though more wait and were asked for
- `expired`: a message whose deadline has passed comes first
- `long-status`: a failure names a full batch of receipts, which makes its trailers large
- `transient`: each request about a receipt fails twice before it succeeds
- `dead-letter`: the subscription has a dead-letter topic, and sends more messages than were asked for
- `stuck`: acknowledgements fail for the moment, but again and again
"""

from __future__ import annotations

import json
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from google.protobuf.any_pb2 import Any as Detail
from google.pubsub_v1 import types
from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status

behaviour = sys.argv[1:]
backlog = ["expired", "fresh"] if "expired" in behaviour else ["fresh"]
if "dead-letter" in behaviour:
    backlog += [f"surplus-{number}" for number in range(10)]
if "partial-pulls" in behaviour:
    backlog += [f"more-{number}" for number in range(200)]
attempts: Counter[str] = Counter()


def log(line: str) -> None:
    sys.stdout.write(f"{line}\n")


def take() -> list[dict[str, Any]]:
    taken: list[dict[str, Any]] = []
    while backlog and len(taken) < 100:
        name = backlog.pop(0)
        properties = {"delivery_tag": name, "delivery_info": {"exchange": "", "routing_key": name}}
        data = json.dumps({"body": "", "headers": {}, "properties": properties}).encode()
        taken.append({"ack_id": name, "message": {"message_id": name, "data": data}})
    return taken


def change(call: str, receipts: list[str], rpc: grpc.ServicerContext) -> bytes:
    call = f"{call} {' '.join(receipts)}"
    attempts[call] += 1
    failures = {receipt: "PERMANENT_FAILURE_INVALID_ACK_ID" for receipt in receipts if receipt == "expired"}
    if ("transient" in behaviour and attempts[call] <= 2) or ("stuck" in behaviour and call.startswith("ack")):
        failures["fresh"] = "TRANSIENT_FAILURE_UNORDERED_ACK_ID"
    log(f"{call}: {'refused' if failures else 'done'}")
    if failures:
        if "long-status" in behaviour:
            failures.update((f"{number:0200}", "PERMANENT_FAILURE_INVALID_ACK_ID") for number in range(1000))
        detail = Detail()
        detail.Pack(error_details_pb2.ErrorInfo(reason="EXACTLY_ONCE_ACKID_FAILURE", metadata=failures))
        status = status_pb2.Status(code=code_pb2.INVALID_ARGUMENT, message="invalid ids", details=[detail])
        rpc.abort_with_status(rpc_status.to_status(status))
    return b""


def get_subscription(body: bytes, _: grpc.ServicerContext) -> Any:
    name = types.GetSubscriptionRequest.deserialize(body).subscription
    deadline = 10 if {"stuck", "dead-letter"} & set(behaviour) else 240
    subscription = types.Subscription(name=name, ack_deadline_seconds=deadline)
    if "dead-letter" in behaviour:
        subscription.dead_letter_policy = {"dead_letter_topic": "projects/shop/topics/dead"}
    return types.Subscription.serialize(subscription)


def pull(body: bytes, rpc: grpc.ServicerContext) -> Any:
    log(f"pull, return_immediately={types.PullRequest.deserialize(body).return_immediately}")
    if "empty-pulls" in behaviour:
        rpc.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
    return types.PullResponse.serialize({"received_messages": take()})


def streaming_pull(bodies: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[Any]:
    for body in bodies:
        log(f"stream {types.StreamingPullRequest.deserialize(body).stream_ack_deadline_seconds}")
        yield types.StreamingPullResponse.serialize({"received_messages": take()})


def acknowledge(body: bytes, rpc: grpc.ServicerContext) -> bytes:
    return change("ack", types.AcknowledgeRequest.deserialize(body).ack_ids, rpc)


def modify_ack_deadline(body: bytes, rpc: grpc.ServicerContext) -> bytes:
    request = types.ModifyAckDeadlineRequest.deserialize(body)
    return change(f"deadline {request.ack_deadline_seconds}", request.ack_ids, rpc)


class Router(grpc.ServerInterceptor):
    """Finds no method for a call that lacks the routing header of Google's clients."""

    def intercept_service(self, find: Any, call: grpc.HandlerCallDetails) -> Any:
        route = dict(call.invocation_metadata).get("x-goog-request-params")
        return find(call) if route == "subscription=projects/shop/subscriptions/kombu-tasks" else None


methods = {
    "GetSubscription": grpc.unary_unary_rpc_method_handler(get_subscription),
    "Pull": grpc.unary_unary_rpc_method_handler(pull),
    "StreamingPull": grpc.stream_stream_rpc_method_handler(streaming_pull),
    "Acknowledge": grpc.unary_unary_rpc_method_handler(acknowledge),
    "ModifyAckDeadline": grpc.unary_unary_rpc_method_handler(modify_ack_deadline),
}
server = grpc.server(
    ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("google.pubsub.v1.Subscriber", methods)], [Router()]
)
port = server.add_insecure_port("127.0.0.1:0")
server.start()
log(f"127.0.0.1:{port}")
threading.Event().wait()
