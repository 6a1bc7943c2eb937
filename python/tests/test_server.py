"""What only a server or a cluster can do to a journal: lose answers, end, and be changed by other machines."""

import asyncio
import contextlib
import itertools
import json
import signal
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxy import Proxy, response
from servers import Served
from shop import OTHER, SEAT, counter, sell, sold, together, wait_until

import strandline
from strandline import Condition, Event, Query, States, _notices
from strandline._server import connection, watch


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
    state = counter()
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        # With a cached state, the short timeout applies only to the append.
        journal.read_state(state)
        journal._store.client._timeout = 1
        proxy.change = lambda request, answer: b"" if "append" in request else answer
        with pytest.raises(strandline.Unconfirmed, match="may be stored"):
            journal.decide_on(state, sell)
    with strandline.open(alone.address, timeout=600) as journal:
        wait_until(lambda: sold(journal))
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


def test_only_the_directory_of_a_node_refuses_appends_after_its_server(served, far):
    far.append(sell(0))
    served.kill()
    with strandline.open(served.directories[-1]) as journal:
        assert sold(journal) == [0]
        is_node = len(served.directories) > 1
        with pytest.raises(strandline.Locked, match="belongs to a node") if is_node else contextlib.nullcontext():
            journal.append(sell(1))
        assert sold(journal) == [0] + [1] * (not is_node)


def test_a_directory_that_may_belong_to_a_node_gives_no_state_and_no_refusal(tmp_path):
    with strandline.open(tmp_path) as journal:
        journal.append(sell(0))
    (tmp_path / "cluster-membership").write_bytes(b"unknown")
    with strandline.open(tmp_path) as journal:
        for call in 2 * [
            lambda: journal.decide(strandline.Query(), lambda _: []),
            lambda: journal.decide_on(counter(), lambda _: []),
            lambda: journal.read_state(counter()),
            lambda: journal.named_follower("mailer").run(print),
            lambda: journal.named_follower("mailer").wait_caught_up(0),
        ]:
            with pytest.raises(strandline.Locked, match="cluster-membership"):
                call()
        assert sold(journal) == [0]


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


@pytest.mark.parametrize("size", [0, 2 << 20], ids=["unasked", "beyond the page"])
def test_a_follower_gets_an_event_that_the_shared_request_has_passed(alone, monkeypatch, size):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    # The request of the first follower goes on, although a second one has come.
    monkeypatch.setattr(connection, "SLICE", 600)
    may_go_on = threading.Event()
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as near:
        proxy.hold = lambda request: "wait_ms" in request and may_go_on.wait()
        with ThreadPoolExecutor() as pool, near:
            first = pool.submit(next, near.follow(Query(type="other") | SEAT if size else Query(type="other")))
            wait_until(lambda: any("wait_ms" in request for request in proxy.requests))
            second = pool.submit(next, near.follow(SEAT))
            wait_until(lambda: len(near._store.notices.sleepers) == 2)
            for event in Event("other", "/shop", bytes(size)), Event("other", "/shop", bytes(size)), sell(0):
                near.append(event)
            may_go_on.set()
            assert (first.result().seq, second.result().seq) == (1, 3)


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
        assert journal._store.notices.process == os.getpid()
        os.write(1, b"done ")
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


def test_the_timeouts_of_waiting_calls_do_not_add_up(alone):
    # This fold allows only one call in each group.
    state = States(0, lambda _, event: event.seq).of(SEAT)
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        journal.read_state(state)
        journal._store.timeout = 1
        journal._store.client._timeout = 1
        proxy.requests.clear()
        proxy.change = lambda *_: b""
        results = together(journal, *[(state, sell)] * 8)
    assert list(map(type, results)) == [strandline.Unconfirmed] + [strandline.Unavailable] * 7
    assert len({request["append"]["id"] for request in proxy.requests}) == 1


@pytest.mark.parametrize("closed", ["follower", "journal"])
def test_a_close_ends_a_follower_whose_server_is_silent(served, proxy, near, closed):
    may_answer = threading.Event()
    proxy.hold = lambda _: may_answer.wait()
    follower = near.follow()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(list, follower)
        wait_until(lambda: proxy.requests)
        (follower if closed == "follower" else near).close()
        assert waiting.result() == []
    may_answer.set()


def test_a_follower_of_a_distant_server_comes_to_rest(alone):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        proxy.hold = lambda _: time.sleep(0.3)
        assert not list(journal.follow(timeout=2.5))
        # Each thread that watches begins with one request without reads.
        assert sum(not request.get("reads") for request in proxy.requests) <= 1
