"""What Sentry and OpenTelemetry record."""

import sentry_sdk
from celeriac import step
from opentelemetry.sdk.trace import TracerProvider
from sentry_sdk.integrations.celery import CeleryIntegration

from tests.deliveries import Deliveries, in_own_process


@in_own_process
class Observers(Deliveries):
    def test_a_failure_is_an_error_and_a_handover_is_not(self):
        statuses = {"decorator": [], "block": [], "beat": []}

        class CheckIns(sentry_sdk.Transport):
            def capture_envelope(self, envelope):
                for check_in in (item.payload.json for item in envelope.items if item.type == "check_in"):
                    statuses[check_in["monitor_slug"]].append(check_in["status"])

        options = {"integrations": [CeleryIntegration(monitor_beat_tasks=True)], "default_integrations": False}
        sentry_sdk.init("http://key@sentry.invalid/1", transport=CheckIns, traces_sample_rate=1, **options)
        tracer = TracerProvider().get_tracer("test")

        @self.task
        @sentry_sdk.monitor("decorator")
        def export():
            with sentry_sdk.monitor("block"), sentry_sdk.start_span(name="work") as self.span:
                work()

        def work():
            with tracer.start_span("plain") as self.plain, tracer.start_as_current_span("current") as self.current:
                step("first", int)
                step("second", int, "x")

        headers = {"sentry-monitor-slug": "beat", "sentry-monitor-check-in-id": "1"}
        for handovers, state in enumerate(["IGNORED", "FAILURE"]):
            self.assertEqual(self.deliver("handover", celeriac_handovers=handovers, **headers), state)
            are_ok = {"error" not in str(self.span.status), self.plain.status.is_ok, self.current.status.is_ok}
            self.assertEqual(are_ok, {state == "IGNORED"})
        each_run = ["in_progress", "ok", "in_progress", "error"]
        self.assertEqual(statuses, {"decorator": each_run, "block": each_run, "beat": ["error"]})
