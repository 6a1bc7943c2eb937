"""On a server, cached states and turns save requests, and never change a result."""

import asyncio
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from shop import OTHER, SEAT, counter, sell, sold, together, wait_until

import strandline
from strandline import Event, Query, States, _gathering


def put_back(served, folder, lose):
    """Calls `lose`, and then replaces the directory with its earlier copy."""
    served.kill()
    shutil.copytree(served.directories[0], folder / "copy")
    served.start()
    lose()
    served.kill()
    shutil.rmtree(served.directories[0])
    shutil.copytree(folder / "copy", served.directories[0])
    served.start()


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


@pytest.mark.parametrize("kind", [int, list])
def test_a_rule_sees_cached_states_of_one_moment(served, far, kind):
    sales, others = counter(kind), States(0, lambda count, _: count + 1).of(Query(type="other"))
    for state in sales, others:
        far.append([sell(0), OTHER])
        far.read_state(state)
    seen = []
    far.decide_on([sales, others], lambda sold, count: seen.append((sell(sold), count)) or [])
    assert seen == [(sell(2), 2)]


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


@pytest.mark.parametrize("kind", [int, list])
@pytest.mark.parametrize("call", ["decide", "refuse", "read", "follow"])
def test_nothing_outlasts_a_directory_that_was_put_back(alone, tmp_path, kind, call):
    state = counter(kind)
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        follower = journal.follow(timeout=0)
        put_back(alone, tmp_path, lambda: (journal.decide_on(state, sell), list(follower)))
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
        results = together(journal, *((it, sell) for it in (state, saved, counter(), saved)))
        assert list(map(type, results)) == [strandline.MissingEvents, range] * 2
        with pytest.raises(strandline.MissingEvents):
            journal.decide_on(state, lambda _: [])
        assert journal.append(OTHER) == range(5, 6)


@pytest.mark.parametrize("is_in_query", [False, True])
def test_the_limits_of_a_request_fail_only_the_call_that_exceeds_them(served, far, is_in_query):
    state = counter()
    wide = States(0, lambda *_: 0).of(Query(type=[str(n) for n in range(17_000 if is_in_query else 1)]))
    reserved = Event("t", "/s", tags="strandline.call:" + "0" * 32)
    results = together(far, (state, sell), ([state, wide], lambda *_: reserved), (state, sell))
    assert list(map(type, results)) == [range, ValueError, range]
    assert sold(far) == [0, 1]


def test_the_spare_copy_of_a_state_does_not_outlast_its_events(alone, tmp_path):
    state = counter(list)
    seen = []
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        put_back(alone, tmp_path, lambda: journal.decide_on(state, lambda _: sell(77)))
        journal.append(sell(1))
        journal.read_state(state)
        together(journal, *[(state, lambda sold: seen.append(sold) or sell(sold))] * 2)
    assert seen == [[b"0", b"1"], [b"0", b"1", b"2"]]


def test_the_failure_of_a_fold_does_not_outlast_its_event(alone, tmp_path):
    state = States(0, lambda total, event: total + int(event.data)).of(SEAT)

    def fail():
        journal.append(Event("sold", "/shop", "bad", "seat"))
        with pytest.raises(ValueError, match="bad"):
            journal.decide_on(state, sell)

    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        put_back(alone, tmp_path, fail)
        assert journal.decide_on(state, sell) == range(2, 3)


def test_a_cache_does_not_lower_the_limit_of_a_query(served, far):
    state = States([], lambda sold, _: [*sold, 1]).of(Query(type=["sold", *map(str, range(9000))]))
    for count in 0, 2:
        far.decide_on(state, sell)
        far.append(sell(count + 1))
        assert len(far.read_state(state)[0]) == count + 2


def test_a_repeated_refusal_asks_for_fresh_states(served, proxy, near, far):
    """Otherwise, the cold states of new calls would keep the refusals of their group from becoming final on a node."""
    state = counter()
    seen = []
    newcomers = []

    def refuse(count):
        seen.append(count)
        far.append(sell(count))
        cold = States(0, max).of(Query(tags=f"request:{count}"))
        newcomers.append(asyncio.ensure_future(near.decide_on_async([state, cold], lambda *_: [])))
        return []

    async def run():
        await near.decide_on_async(state, sell)
        await near.decide_on_async(state, refuse)
        await asyncio.gather(*newcomers)

    asyncio.run(run())
    assert seen == [1, 2]


def test_threads_do_not_wait_for_the_turn_that_their_process_has(served, proxy, near, far):
    state = counter()
    near.decide_on(state, sell)
    far.append(sell(1))
    proxy.requests.clear()
    may_go_on = threading.Event()
    proxy.hold = lambda _: may_go_on.wait()
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(near.decide_on, state, sell)]
        wait_until(lambda: proxy.requests)
        calls += [pool.submit(near.decide_on, state, sell) for _ in range(3)]
        time.sleep(4 * _gathering.RULE_PATIENCE)
        count = len(proxy.requests)
        may_go_on.set()
        assert all(call.result() for call in calls)
    assert (count, proxy.requests[1]["turn"]) == (1, proxy.requests[0]["turn"])
    assert sold(far) == list(range(6))


@pytest.mark.parametrize(
    ("error", "refusals", "is_final"),
    [
        (strandline.StalePosition, 1, False),
        (strandline.StalePosition, 2, False),
        (strandline.StalePosition, 31, False),
        (strandline.StalePosition, 32, True),
        (strandline.MissingEvents, 1, False),
        (strandline.MissingEvents, 2, True),
        (strandline.Corrupt, 1, False),
        (strandline.Corrupt, 2, True),
        (strandline.StorageError, 1, True),
    ],
)
def test_a_load_starts_again_as_often_as_in_rust(alone, monkeypatch, error, refusals, is_final):
    """Each attempt gets its first page, and then the refusal of its cursor."""
    with strandline.open(alone.address, timeout=600) as journal:
        journal.append(sell(0))
        send = journal._store.send
        starts = []

        def refuse(request, since):
            (read,) = request.reads
            if read.after == 0:
                starts.append(read)
            elif len(starts) <= refusals:
                raise error("refused")
            answer = send(request, since)
            return answer._replace(pages=[answer.pages[0]._replace(has_more=read.after == 0)])

        monkeypatch.setattr(journal._store, "send", refuse)
        if is_final:
            with pytest.raises(error, match="refused"):
                journal.read_state(counter())
        else:
            assert journal.read_state(counter())[0] == 1
        assert len(starts) == refusals + (not is_final)
