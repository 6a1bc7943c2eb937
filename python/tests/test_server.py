"""What only a server or a cluster can do to a journal: lose answers, end, and be changed by other machines."""

import asyncio
import itertools
import json
import shutil
import signal
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxy import Proxy, response
from servers import Served

import strandline
from strandline import Condition, Event, Query, States, _notices
from strandline._server import watch

SEAT = Query(tags="seat")
OTHER = Event("other", "/shop")


def counter(kind=int):
    """Returns a state that is immutable or mutable."""
    if kind is int:
        return States(0, lambda count, _: count + 1).of(SEAT)
    return States([], lambda sold, event: sold.append(event.data) or sold).of(SEAT)


def sell(sold):
    return Event("sold", "/shop", str(sold if isinstance(sold, int) else len(sold)), "seat")


def sold(journal):
    return [int(event.data) for event in journal.select(SEAT)]


def wait_until(is_done):
    while not is_done():
        time.sleep(0.005)


@pytest.fixture
def proxy(served):
    with Proxy(served.addresses[0]) as proxy:
        yield proxy


@pytest.fixture
def near(proxy):
    """A handle whose requests pass the proxy."""
    with strandline.open(proxy.address, timeout=600) as journal:
        yield journal


@pytest.fixture
def far(served):
    """A handle like that of another machine. It shares no cache with `near`, and prefers another node."""
    with strandline.open(",".join(reversed(served.addresses)), timeout=600) as journal:
        yield journal


@pytest.fixture
def alone(tmp_path):
    with Served(tmp_path) as served:
        yield served


@pytest.mark.parametrize("kind", [int, list])
def test_a_decision_on_a_cached_state_is_one_request_on_one_connection(served, proxy, near, kind):
    state = counter(kind)
    near.decide_on(state, sell)
    proxy.requests.clear()
    for _ in range(5):
        near.decide_on(state, sell)
        asyncio.run(near.decide_on_async(state, sell))
    assert near.decide_on(state, lambda _: []) == range(0)
    near.read_state(state)
    assert (len(proxy.requests), proxy.connections) == (12, 1)
    assert sold(near) == list(range(11))


def test_waiting_tasks_share_a_request(served, proxy, near):
    state = counter()
    requests = States(False, lambda *_: True, capacity=0)

    async def run():
        calls = ([state, requests.of(Query(tags=f"request:{n}"))] for n in range(64))
        await asyncio.gather(*(near.decide_on_async(states, lambda count, _: sell(count)) for states in calls))

    asyncio.run(run())
    assert len(proxy.requests) == 2
    assert sold(near) == list(range(64))


@pytest.mark.parametrize("kind", [int, list])
def test_no_answer_rests_on_an_outdated_cache(served, near, far, kind):
    state = counter(kind)

    def refuse(value):
        raise LookupError(int(sell(value).data))

    for count in range(1, 30, 3):
        far.append(sell(count - 1))
        with pytest.raises(LookupError) as raised:
            near.decide_on(state, refuse)
        assert raised.value.args == (count,)
        far.append(sell(count))
        near.decide_on(state, sell)
    assert sold(far) == list(range(30))


def test_a_refusal_ends_although_other_machines_keep_writing(served, near, far):
    state = counter()
    near.decide_on(state, sell)
    seen = []
    assert near.decide_on(state, lambda count: seen.append(count) or far.append(sell(count)) and []) == range(0)
    assert seen == [1, 2]


def test_after_a_conflict_a_decision_keeps_its_turn_until_it_ends(served, proxy, near, far):
    state = counter()
    near.decide_on(state, sell)
    for rule in sell, lambda count: [sell(count)] * (count < 4):
        far.decide_on(counter(), sell)
        proxy.requests.clear()
        near.decide_on(state, rule)
        first, second = proxy.requests
        assert first["turn"] == second["turn"]
    assert "append" not in second
    assert sold(far) == list(range(4))


@pytest.mark.parametrize(
    "lose",
    [
        lambda answer: b"",
        lambda answer: answer[:20],
        lambda answer: answer[:-3],
        lambda answer: b"no HTTP\r\n\r\n",
        lambda answer: response(502, b"<h1>Bad Gateway</h1>"),
        lambda answer: response(200, b"{}"),
    ],
)
def test_a_lost_answer_neither_fails_nor_doubles_a_call(served, proxy, near, lose):
    ids = set()

    def lose_first(request, answer):
        if "append" not in request or request["append"]["id"] in ids:
            return answer
        ids.add(request["append"]["id"])
        return lose(answer)

    proxy.change = lose_first
    assert near.append(sell(0)) == range(1, 2)
    assert near.append(sell(1), Condition(SEAT, 1)) == range(2, 3)
    assert near.decide(SEAT, sell) == range(3, 4)
    assert near.decide_on(counter(), sell) == range(4, 5)
    assert (len(ids), sold(near)) == (4, [0, 1, 2, 3])


def test_without_answers_the_exception_states_whether_events_may_be_stored(alone):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=1) as journal:
        proxy.change = lambda request, answer: b"" if "append" in request else answer
        with pytest.raises(strandline.Unconfirmed, match="may be stored"):
            journal.decide_on(counter(), sell)
    with strandline.open(alone.address, timeout=600) as journal:
        assert sold(journal) == [0]
        alone.kill()
        journal._store.client._timeout = 1
        with pytest.raises(strandline.Unavailable, match=f"no server could answer: {alone.address}"):
            journal.append(OTHER)


def test_a_silent_node_is_left(served, proxy):
    may_answer = threading.Event()
    proxy.change = lambda _, answer: may_answer.wait() and answer
    with strandline.open(f"{proxy.address},{served.addresses[-1]}", timeout=600) as journal:
        assert journal.append(sell(0), Condition(SEAT)) == range(1, 2)
        assert (sold(journal), len(proxy.requests)) == ([0], 1)
    may_answer.set()


def test_a_client_stays_with_the_store_that_has_answered(alone, tmp_path):
    with Served(tmp_path / "other") as other, strandline.open(f"{alone.address},{other.address}", timeout=600) as both:
        both.append(OTHER)
        alone.kill()
        with pytest.raises((strandline.Refused, strandline.Unavailable)):
            both.append(sell(0), Condition(SEAT))
        with strandline.open(other.address, timeout=600) as journal:
            assert not journal.select()


def test_rust_and_python_decide_on_one_account_while_the_server_is_killed(served, far):
    """The example `accounts` involves the first account in each of its transfers, and so does Python."""

    def change(event):
        ((kind, posting),) = json.loads(event.content).items()
        return posting["balance"] if kind == "opened" else posting["amount"] * (-1 if kind == "debited" else 1)

    def transfer(balance, request):
        payer, payee = ("/accounts/0", "/python") if balance > 0 else ("/python", "/accounts/0")
        posting = {"amount": 1, "memo": str(balance)}
        debit = Event("account.debited", payer, json.dumps({"debited": posting}))
        return [debit, Event("account.credited", payee, json.dumps({"credited": posting}), request)]

    def in_python(thread):
        for number in itertools.count():
            request = f"python:{thread}:{number}"
            stored[request] = far.decide_on(account, lambda balance, id=request: transfer(balance, id))[-1]
            if is_over.is_set():
                return

    def from_rust():
        for line in map(json.loads, rust.stdout):
            if "stored" in line:
                stored_by_rust[line["request"]] = line["stored"]

    def wait_for_both():
        goals = len(stored) + 30, len(stored_by_rust) + 30
        while len(stored) < goals[0] or len(stored_by_rust) < goals[1]:
            assert not any(task.done() and task.result() is None for task in tasks)
            time.sleep(0.005)

    account = States(0, lambda balance, event: balance + change(event)).of(Query(source="/accounts/0"))
    stored, stored_by_rust, is_over = {}, {}, threading.Event()
    rust = served.run("accounts", served.address, "--busy", "--transfers", str(10**9), stdout=subprocess.PIPE)
    with ThreadPoolExecutor(5) as pool:
        tasks = [pool.submit(from_rust)]
        try:
            wait_until(lambda: stored_by_rust or tasks[0].done())
            tasks += [pool.submit(in_python, thread) for thread in range(4)]
            for node in itertools.islice(itertools.cycle(served.processes), 4):
                wait_for_both()
                served.kill(node)
                served.start(node)
            wait_for_both()
        finally:
            is_over.set()
            rust.send_signal(signal.SIGINT)
    assert (rust.wait(), [task.result() for task in tasks]) == (0, [None] * 5)
    events = list(far.select())
    assert set(Counter(tag for event in events for tag in event.tags).values()) == {1}
    numbers = {event.tags[0]: event.seq for event in events if event.tags}
    assert {id: seq for id, seq in numbers.items() if id.startswith("python")} == stored
    assert stored_by_rust.items() <= numbers.items()
    balance = 0
    for event in far.select(source="/accounts/0"):
        (posting,) = json.loads(event.data).values()
        assert posting.get("memo", "") in ("", str(balance))
        balance += change(event)
        assert balance >= 0


def test_every_position_is_valid_at_every_node(served, far):
    far.append([sell(0), OTHER, sell(1), OTHER])
    far.append(OTHER)
    follower = far.follow(SEAT, after=0, timeout=0)
    positions = [follower.position, *(follower.position for _ in follower), far.read_state(counter())[1]]
    positions += [event.position for event in far.select()]
    positions += [far.select(**it).position for it in ({}, {"limit": 2}, {"before": 4}, {"after": 2, "limit": 0})]
    numbers = [0, 0, 5, 5, 1, 2, 3, 4, 5, 5, 2, 3, 2]
    for address in served.addresses:
        with strandline.open(address, timeout=600) as journal:
            assert [5 - len(journal.select(after=position)) for position in positions] == numbers


def test_positions_move_between_a_directory_and_its_server(alone):
    directory = alone.directories[0]
    alone.kill()
    with strandline.open(directory) as journal:
        journal.append(sell(0))
        saved = journal.read_state(counter())
    alone.start()
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(counter().start_from(*saved), sell)
        follower = journal.follow(timeout=0)
        positions = [list(follower)[-1].position, follower.position, journal.read_state(counter())[1]]
    alone.kill()
    with strandline.open(directory) as journal:
        assert [list(journal.select(after=position)) for position in positions] == [[]] * 3
        assert sold(journal) == [0, 1]


@pytest.mark.parametrize("kind", [int, list])
@pytest.mark.parametrize("call", ["decide", "refuse", "read", "follow"])
def test_nothing_outlasts_a_directory_that_was_put_back(alone, tmp_path, kind, call):
    state = counter(kind)
    directory = alone.directories[0]
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        alone.kill()
        shutil.copytree(directory, tmp_path / "copy")
        alone.start()
        journal.decide_on(state, sell)
        follower = journal.follow(timeout=0)
        assert len(list(follower)) == 2
        alone.kill()
        shutil.rmtree(directory)
        shutil.copytree(tmp_path / "copy", directory)
        alone.start()
        journal.append([OTHER, OTHER])
        if call == "follow":
            with pytest.raises(strandline.StalePosition):
                next(follower)
        elif call == "read":
            assert sell(journal.read_state(state)[0]) == sell(1)
        else:
            journal.decide_on(state, lambda value: [sell(value)] * (call == "decide" or sell(value) == sell(1)))
            assert sold(journal) == [0, 1]


def test_after_a_trim_a_cached_state_fails_like_a_new_one_and_no_other_call(alone, command):
    state = counter()
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        saved = state.start_from(*journal.read_state(state))
        journal.append(OTHER)
        alone.kill()
        command("compact", alone.directories[0], "--through", "1")
        alone.start()

        async def run():
            calls = (journal.decide_on_async(it, sell) for it in (state, saved, counter(), saved))
            return await asyncio.gather(*calls, return_exceptions=True)

        assert list(map(type, asyncio.run(run()))) == [strandline.MissingEvents, range] * 2
        with pytest.raises(strandline.MissingEvents):
            journal.decide_on(state, lambda _: [])
        assert journal.append(OTHER) == range(5, 6)


@pytest.mark.parametrize("is_in_query", [False, True])
def test_the_limits_of_a_request_fail_only_the_call_that_exceeds_them(served, far, is_in_query):
    state = counter()
    wide = States(0, lambda *_: 0).of(Query(type=[str(n) for n in range(17_000 if is_in_query else 1)]))
    reserved = Event("t", "/s", tags="strandline.call:" + "0" * 32)

    async def run():
        calls = (state, sell), ([state, wide], lambda *_: reserved), (state, sell)
        return await asyncio.gather(*(far.decide_on_async(*call) for call in calls), return_exceptions=True)

    assert list(map(type, asyncio.run(run()))) == [range, ValueError, range]
    assert sold(far) == [0, 1]


@pytest.mark.parametrize("values_max", [0, 1000])
def test_waiting_followers_need_no_executor_thread_and_share_a_request(
    served, proxy, near, far, monkeypatch, values_max
):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    monkeypatch.setattr(watch, "VALUES_MAX", values_max)

    async def run():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        waits = []
        for count in 1, 50, 100:
            waits += [asyncio.ensure_future(anext(near.follow(tags=f"user:{n}"))) for n in range(len(waits), count)]
            while len(near._store.notices.sleepers) < count:
                await asyncio.sleep(0.005)
        for n in reversed(range(100)):
            await far.append_async(Event("t", "/s", tags=f"user:{n}"))
            assert (await waits[n]).tags == (f"user:{n}",)

    asyncio.run(run())
    assert proxy.connections < 50


def test_a_follower_misses_nothing_while_servers_are_killed(served, far, monkeypatch):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    follower = far.follow(SEAT)
    with ThreadPoolExecutor() as pool, follower:
        for count, node in enumerate([*reversed(served.processes)] * 2):
            waiting = pool.submit(next, follower)
            wait_until(lambda: far._store.notices.sleepers and far._store.notices.is_connected)
            served.kill(node)
            served.start(node)
            far.append(sell(count))
            assert waiting.result().data == sell(count).data


def test_forks_use_the_handle_of_their_parent(served, spawn, far):
    program = """
        state = strandline.States(0, lambda count, _: count + 1).of(Query(tags="seat"))
        sell = lambda count: Event("sold", "/shop", str(count), "seat")
        follower = journal.follow(timeout=0.01)
        journal.decide_on(state, sell)
        assert len(list(follower)) == 1
        follower = journal.follow(after=1)
        children = [os.fork() == 0 for _ in range(2)]
        for _ in range(20):
            journal.decide_on(state, sell)
        assert [next(follower).seq for _ in range(80)] == list(range(2, 82))
        print("done")
    """
    assert spawn(program).stdout.read().split() == ["done"] * 4
    assert sold(far) == list(range(81))


@pytest.mark.parametrize("wait", ["journal.select()", "next(journal.follow())", "asyncio.run(journal.append_async(E))"])
@pytest.mark.parametrize(("number", "error"), [("SIGINT", "KeyboardInterrupt"), ("SIGALRM", "TimeoutError")])
def test_a_signal_ends_the_wait_for_a_silent_server(served, proxy, spawn, wait, number, error):
    may_answer = threading.Event()
    proxy.change = lambda _, answer: may_answer.wait() and answer
    program = f"""
        import asyncio
        def expire(*_):
            raise TimeoutError
        signal.signal(signal.SIGALRM, expire)
        usual, journal, E = journal, strandline.open("{proxy.address}", timeout=600), Event("t", "/s")
        try:
            {wait}
        except {error}:
            print(usual.append(E) != range(0))
    """
    process = spawn(program)
    wait_until(lambda: proxy.requests)
    process.send_signal(getattr(signal, number))
    assert (process.stdout.read(), process.wait()) == ("True\n", 0)
    may_answer.set()


def test_an_interrupted_request_leaves_no_answer_for_the_next_one(served, proxy, near):
    class Stop(BaseException):
        pass

    def stop():
        if proxy.requests:
            raise Stop

    may_answer = threading.Event()
    proxy.change = lambda _, answer: may_answer.wait() and answer
    with pytest.raises(Stop):
        near._store.client.send(strandline._server.client.Request(), check=stop)
    may_answer.set()
    assert (near.append(sell(0), Condition(SEAT)), proxy.connections) == (range(1, 2), 2)
    assert len(proxy.requests) == 2
