"""The time limit of an app's serializer. A busy machine may reach it with any message."""

from tests.test_requests import Recoding


class TimeLimit(Recoding):
    app = "short_timeout"

    def test_a_stuck_serializer_is_reported_and_holds_up_nothing(self) -> None:
        self.assertIn("takes longer than 0.5 s", self.decoded("stuck"))
        self.assertEqual(self.decoded({})[2], b"{}")
