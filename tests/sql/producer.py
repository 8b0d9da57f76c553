"""Usage: producer.py threads|asyncio AMOUNT URL…

For each line of input, an id, it adds AMOUNT to the likes of that post, and prints the id with the outcome.
"""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

import scatterhoard

POSTS = scatterhoard.Table("posts", {"id": int})


async def main(kind: str, amount: str, *urls: str) -> None:
    writes = (scatterhoard.Writes if kind == "threads" else scatterhoard.AsyncWrites)(list(urls))
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))

    async def like(id: int) -> None:
        arguments = POSTS.row(id), "likes", int(amount)
        try:
            await (asyncio.to_thread(writes.add, *arguments) if kind == "threads" else writes.add(*arguments))
            outcome = "acknowledged"
        except scatterhoard.InDoubt:
            outcome = "in doubt"
        except (scatterhoard.NotDone, scatterhoard.Refused):
            outcome = "failed"
        print(id, outcome, flush=True)

    print("connected", flush=True)
    async with asyncio.TaskGroup() as tasks:
        while line := await asyncio.to_thread(sys.stdin.readline):
            tasks.create_task(like(int(line)))


asyncio.run(main(*sys.argv[1:]))
