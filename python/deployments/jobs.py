"""The work of all workers. None closes its journal, retries, or has a request id."""

import functools
import os

import strandline
from strandline import Event, Query, States

counts = States(0, lambda count, _: count + 1)


@functools.cache
def journal():
    return strandline.open(os.environ["STRANDLINE_PATH"], timeout=120)


def sale(job):
    return counts.of(Query(type="sold")), lambda count: Event("sold", str(job), str(count))


def work(job):
    for _ in range(5):
        journal().append(Event("logged", str(job)))
    journal().decide_on(*sale(job))


async def application(request, receive, send):
    job = request["path"][1:]
    for _ in range(5):
        await journal().append_async(Event("logged", job))
    await journal().decide_on_async(*sale(job))
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": str(os.getpid()).encode()})


def celery_app(url):
    import celery

    app = celery.Celery(broker=url, backend=url)
    app.task(work, name="work")
    return app
