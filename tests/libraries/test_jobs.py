"""Tests that the check of jobs accepts only anomalies with a cause."""

import unittest
from types import SimpleNamespace

from jobs import Job, find_anomalies
from proxy import Incident


def job(name, *runs, acknowledged=101):
    return Job(name, 1, False, 100, acknowledged, runs=[(at, 1) for at in runs])


def process(*incidents, **received):
    return SimpleNamespace(incidents=incidents, received={name: [at] for name, at in received.items()})


def in_doubt(command, at):
    return Incident(command, "-INDOUBT", True, at, at)


def rejected(command, at):
    return Incident(command, "-CLUSTERDOWN", False, at, at)


def unexplained(jobs, *workers, producer=process()):
    return [it.job.id for it in find_anomalies(jobs, {1: producer}, dict(enumerate(workers))) if not it.cause]


class Anomalies(unittest.TestCase):
    def test_only_acknowledged_jobs_must_run(self):
        self.assertEqual(unexplained([job("a", 102), job("b"), job("c", acknowledged=None)], process()), ["b"])

    def test_a_fetch_in_doubt_explains_one_lost_job(self):
        self.assertEqual(unexplained([job("a"), job("b")], process(in_doubt("BRPOP", 102))), ["b"])

    def test_other_incidents_explain_no_lost_job(self):
        worker = process(in_doubt("BRPOP", 99), rejected("BRPOP", 102), in_doubt("HSET", 102))
        self.assertEqual(unexplained([job("a")], worker), ["a"])

    def test_a_worker_may_drop_a_job_only_around_its_own_incident(self):
        self.assertEqual(unexplained([job("a")], process(rejected("HSET", 103), a=102)), [])
        self.assertEqual(unexplained([job("a")], process(rejected("HSET", 130), a=102)), ["a"])
        self.assertEqual(unexplained([job("a")], process(a=102), process(rejected("HSET", 103))), ["a"])

    def test_each_repetition_needs_an_incident_of_a_process_that_had_the_job(self):
        twice, worker = [job("a", 102, 104)], process(rejected("LREM", 103), a=102)
        self.assertEqual(unexplained(twice, worker), [])
        self.assertEqual(unexplained([job("a", 102, 104, 105)], worker), ["a"])
        self.assertEqual(unexplained(twice, process(rejected("LREM", 105), a=102)), ["a"])
        self.assertEqual(unexplained(twice, process(a=102), process(rejected("LREM", 103))), ["a"])

    def test_a_producer_may_repeat_only_a_command_in_doubt(self):
        twice = [job("a", 102, 104)]
        self.assertEqual(unexplained(twice, process(), producer=process(in_doubt("LPUSH", 100))), [])
        self.assertEqual(unexplained(twice, process(), producer=process(rejected("LPUSH", 100))), ["a"])


if __name__ == "__main__":
    unittest.main()
