"""What a child says about the messages of a task. A task whose message may be lost runs again after a redelivery."""

import unittest

from celeriac.messenger.sends import MAX_FAILED

from tests.harness import Host, job

NEXT_STEP = {"chain": [{"task": "basic.noop", "args": [], "kwargs": {}, "options": {}, "immutable": True}]}


class Sends(unittest.TestCase):
    def setUp(self):
        host = Host("refused_sends")
        self.addCleanup(host.close)
        self.child, self.token = host.fork(), 0

    def may_be_lost(self, refused, queues, **request):
        self.token += 1
        self.child.run(job(self.token, "send", refused, queues, **request))
        _, state, *_, may_be_lost = self.child.answers(1)[self.token]
        self.assertEqual(state, "ok")
        return may_be_lost

    def test_the_next_step_is_safe_when_a_later_attempt_has_sent_it(self):
        self.assertIs(self.may_be_lost(1, [], embed=NEXT_STEP), False)

    def test_another_message_with_the_same_id_does_not_make_up_for_a_failed_one(self):
        self.assertIs(self.may_be_lost(1, ["a", "b"]), True)
        self.assertIs(self.may_be_lost(0, ["a"]), False, "the failure was an earlier task's")

    def test_no_failure_is_forgotten_when_there_are_too_many(self):
        count = MAX_FAILED + 1
        self.assertIs(self.may_be_lost(count, ["a"] * count), True)
        self.assertIs(self.may_be_lost(1, [], embed=NEXT_STEP), False, "there is room again")
