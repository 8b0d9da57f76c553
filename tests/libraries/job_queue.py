"""Runs a producer and a worker of one library for each node, each in its own process and behind its own proxy.

A producer reads lines with the id of a job and its delay in seconds. It answers each with a line: `ok`, or the error of
the library. A worker prints `ran` and the id of each job. It is started again if it exits, as in production.
"""

import contextlib
import math
import os
import random
import secrets
import signal
import subprocess
import threading
import time
from urllib.parse import urlsplit

import checks
from jobs import Job, find_anomalies
from proxy import Proxy, start_thread

# Leaves enough CPU for three debug builds and all workers on two cores.
PAUSE_SECONDS_MAX = 1
DELAY_SECONDS = 1
# So that only one delayed job is due at a time: some libraries fetch all of them with one command.
DELAYED_INTERVAL_SECONDS = 4
# The scheduler of RQ exits after any error, and its lock keeps the next one waiting for a minute.
DELAYED_ONLY_ONCE = {"rq"}
RESTART_SECONDS = 1


class JobQueue:
    """The processes of one library, and the history of its jobs."""

    def __init__(self, name, command, urls, directory):
        self.name, self.command, self.urls, self.directory = name, command, urls, directory
        self.jobs, self.problems, self.processes = {}, [], set()
        self.lock, self.is_stopped, self.next_delayed = threading.Lock(), False, 0
        addresses = {node: (urlsplit(url).hostname, urlsplit(url).port or 6379) for node, url in urls.items()}
        self.producers = {node: Proxy(address) for node, address in addresses.items()}
        self.workers = {node: Proxy(address) for node, address in addresses.items()}
        for node in urls:
            start_thread(self.supervise, "producer", node, self.producers[node], self.produce)
            start_thread(self.supervise, "worker", node, self.workers[node], self.record_runs)

    def stop(self):
        with self.lock:
            self.is_stopped = True
            for process in self.processes:
                kill_group(process)
        with (self.directory / f"{self.name}.txt").open("w") as file:
            print(*self.history(), sep="\n", file=file)
            for role, node, proxy in self.proxies():
                file.writelines(f"{role} {node}: {it}\n" for it in proxy.incidents)

    def supervise(self, role, node, proxy, communicate):
        url = f"redis://127.0.0.1:{proxy.port}{urlsplit(self.urls[node]).path}"
        environment = os.environ | {"NODE_NUMBER": str(node), "REDIS_URL": url}
        with (self.directory / f"{node}/{self.name}-{role}.log").open("w") as log:
            while True:
                with self.lock:
                    if self.is_stopped:
                        return
                    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "text": True}
                    process = subprocess.Popen([*self.command, role], env=environment, process_group=0, **pipes)
                    self.processes.add(process)
                start_thread(communicate, node, process, log)
                process.wait()
                with self.lock:
                    kill_group(process)
                    self.processes.remove(process)
                if not proxy.incidents and not self.is_stopped:
                    self.problems.append(f"the {role} of node {node} has exited without an incident")
                time.sleep(RESTART_SECONDS)

    def produce(self, node, process, _log):
        while process.poll() is None:
            with self.lock:
                now = time.monotonic()
                if is_delayed := now >= self.next_delayed:
                    self.next_delayed = now + DELAYED_INTERVAL_SECONDS
                job = Job(f"job-{secrets.token_hex(6)}", node, is_delayed, now)
                self.jobs[job.id] = job
            with contextlib.suppress(BrokenPipeError):
                print(job.id, DELAY_SECONDS if is_delayed else 0, file=process.stdin, flush=True)
            answer = process.stdout.readline().strip()
            if answer == "ok":
                job.acknowledged = time.monotonic()
                if is_delayed and self.name in DELAYED_ONLY_ONCE:
                    self.next_delayed = math.inf
            else:
                job.error = answer
                proxy = self.producers[node]
                if not (proxy.incidents or proxy.has_failed_watch or self.is_stopped):
                    self.problems.append(f"an error without an incident: {job}")
            time.sleep(random.uniform(0, PAUSE_SECONDS_MAX))

    def record_runs(self, node, process, log):
        for line in process.stdout:
            match line.split():
                case ["ran", job] if job in self.jobs:
                    self.jobs[job].runs.append((time.monotonic(), node))
                case ["ran", *_]:
                    self.problems.append(f"an unknown job: {line}")
                case _:
                    os.write(log.fileno(), line.encode())

    def history(self):
        with self.lock:
            return list(self.jobs.values())

    def proxies(self):
        for role, proxies in ("producer", self.producers), ("worker", self.workers):
            yield from ((role, node, proxy) for node, proxy in proxies.items())

    def require_no_problems(self):
        replies = [f"unexpected reply: {it}" for _, _, proxy in self.proxies() for it in proxy.unexpected_replies]
        problems = replies + self.problems
        checks.require(not problems, f"{self.name}: " + "\n  ".join(problems[:5]))

    def stalled_workloads(self, since, live):
        self.require_no_problems()
        done = [it for it in self.history() if it.start >= since and it.acknowledged and it.runs]
        for node in live:
            if sum(it.node == node for it in done) < checks.PROGRESS_COUNT_MIN:
                yield f"too few jobs of {self.name} from node {node} have run"
            if not any(worker == node for it in done for _, worker in it.runs):
                yield f"the worker of {self.name} at node {node} runs no jobs"

    def unanswered(self, until):
        return [it for it in self.history() if it.start < until and it.acknowledged is None and it.error is None]

    def anomalies(self, until):
        """Returns the anomalies of the jobs that were started before this time."""
        self.require_no_problems()
        jobs = [it for it in self.history() if it.start < until]
        return list(find_anomalies(jobs, self.producers, self.workers))

    def report(self, until):
        jobs, anomalies = [it for it in self.history() if it.start < until], self.anomalies(until)
        errors_count = sum(it.error is not None for it in jobs)
        in_doubt_count = sum(it.is_in_doubt for _, _, proxy in self.proxies() for it in proxy.incidents)
        repeated_count = sum(bool(it.job.runs) for it in anomalies)
        print(
            f"  {self.name:10} {len(jobs):4} jobs, {errors_count:3} errors, {in_doubt_count:3} commands in doubt;",
            f"acknowledged but not run: {len(anomalies) - repeated_count}, repeated: {repeated_count}",
        )
        for it in anomalies:
            checks.require(it.cause, f"{self.name}: {it}")
            print(f"    {it.job.id} {it.text}; cause: {it.cause.command or 'connection'}: {it.cause.reason}")
        checks.require(any(it.is_delayed and it.runs for it in jobs), f"not tested: delayed jobs of {self.name}")


def kill_group(process):
    """Workers have child processes."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
