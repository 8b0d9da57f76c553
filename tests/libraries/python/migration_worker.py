"""The Celery worker of ../migration.py. Its settings are in CELERY_SETTINGS, and its files in the current folder."""

import json
import os
import time
from pathlib import Path

from celery import Celery

app = Celery()
app.conf.update(json.loads(os.environ["CELERY_SETTINGS"]), task_acks_late=True, worker_prefetch_multiplier=1)


@app.task(name="run")
def run(job: str) -> None:
    hold = Path(f"hold-{job}")
    if hold.exists():
        hold.write_text("started")
    while hold.exists():
        time.sleep(0.02)
    with Path("jobs").open("a") as file:
        file.write(f"{job}\n")


app.worker_main(["worker", "--concurrency=1", "--without-mingle", "--loglevel=info"])
