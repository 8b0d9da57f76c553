"""Producers and workers of job queues for Python; see ../job_queue.py. Usage: queues.py LIBRARY producer|worker

Each function configures a library. It returns a function that enqueues a job, and one that runs the worker.
"""

import asyncio
import itertools
import logging
import os
import sys
import threading
import time
from collections.abc import Callable
from datetime import timedelta

NODE, URL = os.environ["NODE_NUMBER"], os.environ["REDIS_URL"]
# They replace the URL; see ../sentinel.py.
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ.get("SENTINEL_PORTS", "").split()]


def run_job(job):
    # Celery replaces sys.stdout.
    os.write(1, f"ran {job}\n".encode())
    return job


def stream_queue() -> tuple[Callable[[str, int], object], Callable[[], None]]:
    import redis

    client = redis.Sentinel(SENTINELS, min_other_sentinels=2).master_for("mymaster", decode_responses=True)

    def work() -> None:
        last = "0"
        while True:
            try:
                for entry, fields in client.xrange("redis-py", f"({last}"):
                    run_job(fields["job"])
                    last = entry
                client.xread({"redis-py": last}, block=1000)
            except redis.RedisError as error:
                print(repr(error), file=sys.stderr)
                time.sleep(0.1)

    return lambda job, _delay: client.xadd("redis-py", {"job": job}), work


def celery_queue():
    from celery import Celery, chord

    url = ";".join(f"sentinel://{host}:{port}" for host, port in SENTINELS) or URL
    app, numbers = Celery(broker=url, backend=url), itertools.count()
    if SENTINELS:
        app.conf.broker_transport_options = {"master_name": "mymaster"}
        app.conf.result_backend_transport_options = {"master_name": "mymaster"}
    run = app.task(run_job, name="run")

    @app.task(name="part")
    def part(number):
        return number

    @app.task(name="callback")
    def callback(results, job):
        assert results == [0, 1], results
        run_job(job)

    def enqueue(job, delay):
        if delay or next(numbers) % 3:
            run.apply_async([job], task_id=job, countdown=delay or None)
        else:
            # The proxy finds the job in the ids of its parts.
            parts = [part.s(number).set(task_id=f"{job}-{number}") for number in range(2)]
            chord(parts, callback.s(job).set(task_id=job)).delay()

    return enqueue, lambda: app.worker_main(["worker", "--concurrency=1", f"--hostname=node{NODE}"])


def rq_queue():
    import redis
    import rq

    queue = rq.Queue(connection=redis.from_url(URL))

    def enqueue(job, delay):
        if delay:
            queue.enqueue_in(timedelta(seconds=delay), "queues.run_job", job, job_id=job)
        else:
            queue.enqueue("queues.run_job", job, job_id=job)

    def work():
        # The default worker forks for each job, which needs too much CPU. Maintenance replaces a failed scheduler.
        rq.SimpleWorker([queue], connection=queue.connection, maintenance_interval=10).work(with_scheduler=True)

    return enqueue, work


def dramatiq_queue():
    os.environ["dramatiq_queue_prefetch"] = "1"
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    broker = RedisBroker(url=URL)

    @dramatiq.actor(broker=broker)
    def run(job):
        run_job(job)

    def work():
        logging.basicConfig()
        broker.emit_after("process_boot")
        dramatiq.Worker(broker, worker_threads=1, worker_timeout=200).start()
        threading.Event().wait()

    return lambda job, delay: run.send_with_options(args=(job,), delay=1000 * delay or None), work


def huey_queue():
    from huey import RedisHuey

    huey = RedisHuey(url=URL)
    run = huey.task()(run_job)
    return lambda job, delay: run.schedule((job,), delay=delay) if delay else run(job), huey.create_consumer().run


def arq_queue():
    import arq
    from arq.connections import RedisSettings

    settings, pool = RedisSettings.from_dsn(URL), None

    async def run(_context, job):
        return run_job(job)

    async def enqueue(job, delay):
        nonlocal pool
        pool = pool or await arq.create_pool(settings)
        # If WATCH fails because the connection or the leader was lost, the library returns None as if the job existed.
        if not await pool.enqueue_job("run", job, _job_id=job, _defer_by=delay):
            raise ConnectionError("not enqueued")

    def work():
        arq.Worker([arq.func(run, name="run")], redis_settings=settings, max_jobs=1, poll_delay=0.2).run()

    runner = asyncio.Runner()
    return lambda job, delay: runner.run(enqueue(job, delay)), work


def channels_queue():
    from channels_redis.core import RedisChannelLayer

    # Messages must not expire while a node is down. The socket must wait longer than the library's BZPOPMIN.
    layer = RedisChannelLayer([{"address": URL, "socket_timeout": 30}], expiry=3600, capacity=10_000)
    # With several receivers of one channel, the library itself repeats messages.
    channel, numbers = f"node{NODE}", itertools.count()

    async def enqueue(job, delay):
        message = {"type": "job", "id": job}
        # The library has no delayed messages.
        await asyncio.sleep(delay)
        if next(numbers) % 2:
            await layer.send(channel, message)
        else:
            await layer.group_add(f"group{NODE}", channel)
            await layer.group_send(f"group{NODE}", message)

    async def work():
        while True:
            run_job((await layer.receive(channel))["id"])

    runner = asyncio.Runner()
    return lambda job, delay: runner.run(enqueue(job, delay)), lambda: runner.run(work())


def produce(enqueue):
    for line in sys.stdin:
        job, delay = line.split()
        try:
            enqueue(job, int(delay))
            print("ok", flush=True)
        except Exception as error:
            print(*f"{type(error).__name__}: {error}".split(), flush=True)


def main(library, role):
    enqueue, work = globals()[f"{library}_queue"]()
    if role == "producer":
        produce(enqueue)
    else:
        work()


if __name__ == "__main__":
    main(*sys.argv[1:])
