"""One table of network faults for the clients of Rust and Python. With `--proxy`, it runs through a real proxy.

After each row, `Scenario` checks that each call is stored once, and that the follower has got every event.
"""

import asyncio
import contextlib
import resource
from functools import partial

import pytest
from network.clients import COMMANDS
from network.relays import Last, response
from network.scenario import Scenario

# The rows mostly wait, so this many run at the same time. The longest ones come first.
CONCURRENT_ROWS = 16
TABLE = {}
# A probe that is late by a second would rightly move the handles of this row, so no other row runs beside it.
UNDISTURBED = "slow_appends_everywhere_are_neither_repeated_nor_moved"


def row(**variants):
    """Adds a function to the table: once, or once with each variant as its second argument."""

    def add(function):
        for name, variant in variants.items():
            TABLE[f"{function.__name__}-{name}"] = lambda scenario, variant=variant: function(scenario, variant)
        if not variants:
            TABLE[function.__name__] = function

    return add


async def refuse_as_not_ready(request):
    return request.refusal(503)


async def show(page, _request):
    return page


def raise_reset(_answer):
    raise ConnectionResetError


@contextlib.contextmanager
def stopped(route):
    route.host.stop()
    yield


OUTAGES = {
    "frozen": lambda route: route.relay.frozen(),
    "unreachable": lambda route: route.host.unreachable(),
    "not_ready": lambda route: route.relay.answering(refuse_as_not_ready),
}
PAGES = {
    "not_found": response(404, "404 page not found", "text/plain"),
    "forbidden": response(403, "<html>403 Forbidden</html>"),
    "redirect": response(302, "", headers="Location: /maintenance\r\n"),
    "maintenance": response(200, "<html>We will be back soon.</html>"),
}


@row()
async def an_idle_follower_outlasts_a_short_timeout_of_a_proxy(scenario):
    async def time_out(request):
        with contextlib.suppress(TimeoutError):
            return await asyncio.wait_for(request.forward(), 3)
        return response(504, "<html>Gateway Timeout</html>")

    route = await scenario.route(proxy_timeout=3)
    if not route.proxy:
        route.relay.answer = time_out
    client = await scenario.client(timeout=10)
    # This is longer than the wait of a follower and its timeout together.
    await asyncio.sleep(25)
    assert len(route.relay.waits) < 20
    await client.append_until_stored()


@row()
async def forgotten_connections_are_not_tried_one_by_one(scenario):
    async def gather_callers(request):
        await client.until(lambda: len(route.relay.appends) >= 8)
        return await request.forward()

    route = await scenario.route()
    client = await scenario.client()
    with route.relay.answering(gather_callers):
        await client.append(callers=8)
    route.wire.forget()
    for _ in range(4):
        await client.append()
    # One for a call, one for the wait of the follower, and one for its read.
    assert len(route.wire.tried) <= 3


@row()
async def a_slow_upload_is_sent_once(scenario):
    route = await scenario.route()
    client = await scenario.client()
    route.wire.upload_bytes_per_second = 100_000
    await client.append(length=900_000)
    assert route.wire.uploaded_bytes < 950_000


@row()
async def slow_appends_everywhere_are_neither_repeated_nor_moved(scenario):
    async def delay(request):
        answer, _ = await asyncio.gather(request.forward(), asyncio.sleep(3 if request.append_id else 0))
        return answer

    first = await scenario.route()
    second = await scenario.route()
    client = await scenario.client()
    first.relay.answer = second.relay.answer = delay
    await client.append(callers=8)
    assert len(first.relay.appends) == 8
    assert not second.relay.appends
    assert not second.relay.waits
    assert len(first.relay.probes) < 24


@row(**OUTAGES)
async def all_callers_give_up_in_a_total_outage(scenario, outage):
    first = await scenario.route()
    second = await scenario.route()
    client = await scenario.new_client(timeout=5)
    await client.append_until_stored()
    with outage(first), outage(second):
        # If their timeouts added up, these calls would exceed the patience of the test.
        await client.append(callers=24, expect=["Unavailable", "Unconfirmed"])
    assert len(first.relay.probes + second.relay.probes) < 48
    await client.append_until_stored()
    client.follow()


@row(briefly=False, lastingly=True)
async def a_node_that_refuses_does_not_settle_the_lost_answer_of_another(scenario, is_lasting):
    attempts = []

    async def lose_and_refuse(request):
        if request.append_id:
            attempts.append(request.append_id)
            if len(attempts) == 1:
                await request.forward()
                return Last()
            if request.append_id == attempts[0] and (is_lasting or len(attempts) <= 3):
                return request.refusal(410, kind="stale_position")
        return await request.forward()

    route = await scenario.route(backends=2)
    client = await scenario.client(timeout=6 if is_lasting else 600)
    for relay in route.relays:
        relay.answer = lose_and_refuse
    await client.append(expect=["Unconfirmed" if is_lasting else "Ok"])
    assert len(set(attempts)) == 1


@row(
    silent=lambda answer: b"",
    silent_in_body=lambda answer: answer[:-10],
    closed=lambda answer: Last(),
    closed_in_head=lambda answer: Last(answer[:30]),
    closed_in_body=lambda answer: Last(answer[:-10]),
    reset=raise_reset,
    replaced=lambda answer: PAGES["not_found"],
)
async def a_lost_answer_is_requested_again(scenario, lose):
    async def lose_first(request):
        is_first = request.append_id and len(route.relay.appends) == 1
        answer = await request.forward()
        return lose(answer) if is_first else answer

    route = await scenario.route()
    client = await scenario.client()
    route.relay.answer = lose_first
    await client.append()
    first_id, second_id = route.relay.appends
    assert first_id == second_id


@row(**OUTAGES)
async def a_handle_leaves_a_failed_address_and_returns(scenario, outage):
    async def calls_avoid(route):
        # On a slow machine, a late probe can rightly send single calls there.
        for _ in range(4):
            earlier_appends = route.relay.appends
            await client.append()
            await client.append()
            if route.relay.appends == earlier_appends:
                return True
        return False

    first = await scenario.route()
    second = await scenario.route()
    client = await scenario.client()
    with outage(first):
        await client.append()
        assert await calls_avoid(first)
        await client.until(lambda: len(client.followed) == len(client.outcomes) and second.relay.waits)
        earlier_waits = len(first.relay.waits)

    await client.until(lambda: len(first.relay.waits) > earlier_waits)
    assert await calls_avoid(second)


@row(**OUTAGES, stopped=stopped)
async def a_new_handle_passes_a_failed_address(scenario, outage):
    first = await scenario.route()
    second = await scenario.route()
    client = await scenario.new_client()
    with outage(first):
        client.follow()
        await client.append()
        await client.until(lambda: client.followed)
    assert len(second.relay.appends) == 1


@row()
async def a_follower_moves_with_its_handle_before_its_wait_ends(scenario):
    async def hold_appends(request):
        # An event would end the wait.
        if request.append_id:
            await client.until(lambda: second.relay.waits)
        elif request.wait_ms and len(second.relay.waits) == 1:
            had_ended.append(wait.is_answered)
        return await request.forward()

    first = await scenario.route()
    second = await scenario.route()
    client = await scenario.client()
    wait = first.relay.waits[-1]
    had_ended = []
    first.relay.answer = refuse_as_not_ready
    second.relay.answer = hold_appends
    await client.append()
    assert had_ended == [False]


@row(**PAGES, bad_gateway=response(502, "<html>Bad Gateway</html>"))
async def the_page_of_a_proxy_during_a_restart_ends_nothing(scenario, page):
    route = await scenario.route()
    client = await scenario.client()
    with route.relay.answering(partial(show, page)):
        scenario.server.kill()
        call = asyncio.create_task(client.append())
        await client.until(lambda: call.done() or min(len(route.relay.appends), len(route.relay.reads)) >= 4)
        await asyncio.to_thread(scenario.server.start)
    await call
    assert len(set(route.relay.appends)) == 1


@row(proxy=lambda route: route.proxy or route.wire, backend=lambda route: route.relay)
async def a_restart_during_calls_ends_nothing(scenario, part_of):
    route = await scenario.route()
    client = await scenario.client()
    with route.relay.frozen():
        calls = asyncio.create_task(client.append(callers=4))
        await client.until(lambda: len(route.relay.appends) >= 4)
        part_of(route).stop()
    await asyncio.sleep(0.5)
    await part_of(route).start()
    await calls
    assert len(set(route.relay.appends)) == 4


@row()
async def reset_idle_connections_cost_no_attempt(scenario):
    route = await scenario.route()
    client = await scenario.client()
    route.wire.reset()
    await client.append()
    assert len(route.relay.appends) == 1


@row(
    full_disk={"status": 507, "kind": "storage"},
    trimmed={"status": 410, "kind": "missing_events"},
    not_ready={"status": 503},
)
async def calls_pass_a_refusing_node_behind_a_balancer(scenario, problem):
    async def refuse(relay, request):
        # The node of the first append fails, so the choice of the balancer does not matter.
        if request.append_id and not failed:
            failed.append(relay)
        return request.refusal(**problem) if relay in failed else await request.forward()

    route = await scenario.route(backends=2)
    client = await scenario.client()
    failed = []
    for relay in route.relays:
        relay.answer = partial(refuse, relay)
    for _ in range(4):
        await client.append()
    (healthy,) = (relay for relay in route.relays if relay not in failed)
    assert len(healthy.appends) == 4


@row(**PAGES, server=None)
async def a_wrong_path_fails_at_the_first_answer(scenario, page):
    route = await scenario.route()
    if page:
        route.relay.answer = partial(show, page)
    client = await scenario.new_client(path="/wrong")
    await client.append(expect=["Refused"])
    assert len(route.relay.requests) == 1
    assert route.wire.address in client.errors[0]


async def run_rows(tests, proxy):
    """Returns the finished task of each test."""
    places = asyncio.Semaphore(CONCURRENT_ROWS)

    async def run(name, language):
        async with places:
            await Scenario(language, proxy).run(TABLE[name])

    tasks = {test.name: asyncio.create_task(run(**test.callspec.params)) for test in tests}
    await asyncio.gather(*tasks.values(), return_exceptions=True)
    return tasks


@pytest.fixture(scope="module")
def runs(request):
    """Runs all selected rows, each with its own server."""
    # Together, the rows can need more than the usual 1,024 file descriptors.
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    selected = [item for item in request.session.items if item.path == request.path]
    undisturbed = [test for test in selected if UNDISTURBED in test.name]
    others = [test for test in selected if test not in undisturbed]
    proxy = request.config.getoption("proxy")
    yield asyncio.run(run_rows(undisturbed, proxy)) | asyncio.run(run_rows(others, proxy))
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft_limit, hard_limit))


@pytest.mark.parametrize("language", COMMANDS)
@pytest.mark.parametrize("name", TABLE)
def test_row(runs, request, name, language):
    runs[request.node.name].result()
