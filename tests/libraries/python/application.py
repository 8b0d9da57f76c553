"""Runs each workload on a thread, and prints its operations for ../run.py."""

import json
import random
import threading
import time

from workloads import WORKLOADS

# Leaves enough CPU for three debug builds on two cores.
PAUSE_SECONDS_MAX = 0.15

output = threading.Lock()


def report(record):
    with output:
        print(json.dumps(record), flush=True)


def describe(error):
    chain = []
    # The causes of django-redis form a cycle.
    while error is not None and error not in chain:
        chain.append(error)
        error = error.__cause__ or error.__context__
    return "; after ".join(f"{type(it).__name__}: {it}" for it in chain)


def repeat(name, kind, create):
    operation = None
    while True:
        record = {"workload": name, "kind": kind, "start": time.monotonic()}
        try:
            operation = operation or create()
            record["result"] = operation()
        except Exception as error:
            record["error"] = describe(error)
        report(record | {"end": time.monotonic()})
        time.sleep(random.uniform(0, PAUSE_SECONDS_MAX))


report([name for name, _, _ in WORKLOADS])
for workload in WORKLOADS:
    threading.Thread(target=repeat, args=workload, daemon=True).start()
threading.Event().wait()
