"""Checks that each acknowledged job runs exactly once, unless an incident explains why it does not.

No server can do better. If a `BRPOP` is in doubt, its element may be gone; after an error, a library may drop a job
that it has received, or hand it out again.
"""

from dataclasses import dataclass, field

# Each takes at most one job at a time, with the settings of the workers.
FETCH_COMMANDS = {"BRPOP", "BLPOP", "LPOP", "LMOVE", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "EVAL", "EVALSHA", "EXEC"}
# A worker has finished a job this long after it has received it, and has recovered this long after an incident.
HELD_SECONDS_MAX = 10


@dataclass
class Job:
    """An attempt to enqueue a job. Times are seconds of CLOCK_MONOTONIC."""

    id: str
    node: int
    is_delayed: bool
    start: float
    # None until the library has acknowledged the job.
    acknowledged: float | None = None
    error: str | None = None
    # The time and the node of each run.
    runs: list = field(default_factory=list)


@dataclass
class Anomaly:
    """A job that has not run, or has run too often. Without a cause, the server is to blame."""

    job: Job
    text: str
    cause: object


def find_anomalies(jobs, producers, workers):
    """`jobs` are in the order of their start. The others map each node to the proxy of a process."""
    fetches = [it for worker in workers.values() for it in worker.incidents if it.is_in_doubt]
    fetches = sorted((it for it in fetches if it.command in FETCH_COMMANDS), key=lambda it: it.end)
    for job in jobs:
        receivers = [it for it in workers.values() if job.id in it.received]
        if len(job.runs) > 1:
            yield Anomaly(job, f"ran {len(job.runs)} times", repetition_cause(job, producers[job.node], receivers))
        elif job.runs or job.acknowledged is None:
            continue
        elif cause := drop_cause(job, receivers):
            yield Anomaly(job, "reached a worker, but did not run", cause)
        else:
            cause = next((it for it in fetches if it.end >= job.start), None)
            fetches = [it for it in fetches if it is not cause]
            yield Anomaly(job, "did not run", cause)


def repetition_cause(job, producer, receivers):
    """The producer may have sent the job again, or a worker could not confirm it. Each repetition needs an incident."""
    incidents = [it for it in producer.incidents if it.is_in_doubt and it.start <= (job.acknowledged or it.start)]
    incidents += [it for worker in receivers for it in worker.incidents]
    last_run, _ = job.runs[-1]
    causes = [it for it in incidents if it.end >= job.start and it.start <= last_run]
    return causes[0] if len(causes) >= len(job.runs) - 1 else None


def drop_cause(job, receivers):
    for worker in receivers:
        for it in worker.incidents:
            if any(it.start - HELD_SECONDS_MAX <= at <= it.end + HELD_SECONDS_MAX for at in worker.received[job.id]):
                return it
    return None
