"""What a child says about the messages of a task. A task whose message may be lost runs again after a redelivery."""

import unittest

from celeriac.messenger.sends import MAX_FAILED

from tests.harness import Host, job


class Sends(unittest.TestCase):
    def setUp(self):
        host = Host("refused_sends")
        self.addCleanup(host.close)
        self.child, self.token = host.fork(), 0

    def may_be_lost(self, refused, ids, **request):
        self.token += 1
        self.child.run(job(self.token, "send", refused, ids, **request))
        _, state, *_, may_be_lost = self.child.answers(1)[self.token]
        self.assertEqual(state, "ok")
        return may_be_lost

    def test_the_next_step_is_safe_when_a_later_attempt_has_sent_it(self):
        step = {"task": "basic.noop", "args": [], "kwargs": {}, "options": {"task_id": "next"}, "immutable": True}
        self.assertIs(self.may_be_lost(1, [], embed={"chain": [step]}), False)

    def test_only_the_same_call_makes_up_for_a_failed_send(self):
        self.assertIs(self.may_be_lost(2, ["a", "a", "a"]), False)
        self.assertIs(self.may_be_lost(1, ["b", "c"]), True)
        self.assertIs(self.may_be_lost(0, ["d"]), False, "the failure was an earlier task's")

    def test_no_failure_is_forgotten_among_many(self):
        others = [str(number) for number in range(2 * MAX_FAILED)]
        self.assertIs(self.may_be_lost(1 + len(others), ["lost", *others, *others]), True)
