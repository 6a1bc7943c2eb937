"""Decisions with the id of a request."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxy import response
from shop import SEAT, counter, sell, sold

import strandline
from strandline import Event, Query, ReusedRequestId, States


def never(*_):
    raise AssertionError("the rule has run")


def test_simultaneous_duplicates_get_the_same_events(journal):
    def book(number):
        return journal.decide_once(f"web/{number % 4}", "a seat", counter(), lambda sold: [sell(sold), sell(sold + 1)])

    with ThreadPoolExecutor(16) as pool:
        answers = list(pool.map(book, range(32)))
    assert sold(journal) == list(range(8))
    for number, answer in enumerate(answers):
        assert answer == list(journal.select(tags=f"request:web/{number % 4}"))
        assert len(answer) == 2


def test_calls_with_their_own_ids_share_an_append(journal):
    async def book():
        seats = counter()
        return await asyncio.gather(*(journal.decide_once_async(str(n % 10), b"", seats, sell) for n in range(20)))

    answers = asyncio.run(book())
    assert answers[:10] == answers[10:]
    assert [event.continues_batch for event in journal.select(SEAT)] == [True] * 9 + [False]


def test_other_content_is_refused_even_if_the_events_contain_it(journal):
    event = Event("sent", "/bank", '{"from":"ann","to":"bob"}')
    stored = journal.decide_once("a", "ann bob", counter(), lambda _: event)
    journal.append(Event("mail.sent", "/mailer", tags="request:a"))
    assert journal.decide_once("a", b"ann bob", counter(), never) == stored
    for content in "bob ann", "ann eve", "ann", "":
        with pytest.raises(ReusedRequestId, match="request:a: the id was used for other content") as refusal:
            journal.decide_once("a", content, counter(), never)
        assert not refusal.value.may_be_retry
        assert not refusal.value.is_transient


def test_a_request_with_only_the_tag_is_refused_and_such_code_sees_new_requests(journal):
    journal.append(Event("sold", "/shop", "0", ["seat", "request:old"]))
    with pytest.raises(ReusedRequestId, match="without a digest") as refusal:
        journal.decide_once("old", "", counter(), never)
    assert refusal.value.may_be_retry

    # The digest is that of core/tests/it/once.rs.
    (stored,) = journal.decide_once("new", "ann 2", counter(), lambda _: Event("t", "/", "to ann", "request:new"))
    assert stored.tags == ("request:new", "strandline.content:1:f6e080afef0a0fc2")
    assert list(journal.select(tags="request:new")) == [stored]


def test_a_refusal_and_an_empty_answer_leave_the_id_unused(journal):
    with pytest.raises(ZeroDivisionError):
        journal.decide_once("a", "first", counter(), lambda sold: 1 / sold)
    assert journal.decide_once("a", "second", counter(), lambda _: []) == []
    assert len(journal.decide_once("a", "third", [counter(), counter()], lambda sold, _: sell(sold))) == 1


def test_after_an_erasure_the_id_stays_used_and_the_tags_fit_any_guess(tmp_path, command):
    with strandline.open(tmp_path) as journal:
        for id, email in ("a", "ann@example.org"), ("b", "robert@mail.net"):
            event = Event("registered", "/shop", f'{{"id":"{id}","email":"{email}"}}', "person")
            journal.decide_once(id, f'{{"email":"{email}"}}', counter(), lambda _, event=event: event)
    command("erase", tmp_path, "--tag", "person", "--yes")
    with strandline.open(tmp_path) as journal:
        assert len({event.tags[-1] for event in journal.select(tags="person")}) == 1
        for guess in "ann@example.org", "eve@example.org":
            with pytest.raises(ReusedRequestId, match="is erased") as refusal:
                journal.decide_once("a", f'{{"email":"{guess}"}}', counter(), never)
            assert refusal.value.may_be_retry


def test_a_trimmed_store_needs_a_position(tmp_path, command):
    with strandline.open(tmp_path) as journal:
        (old,) = journal.decide_once("old", "", counter(), sell)
        recent = journal.decide_once("recent", "", counter(), sell)
    command("compact", tmp_path, "--through", "1")
    with strandline.open(tmp_path) as journal:
        seats = counter().start_from(1, old.position)
        with pytest.raises(strandline.MissingEvents):
            journal.decide_once("old", "", seats, never)
        assert journal.decide_once("recent", "", seats, never, after=old.position) == recent
        assert journal.decide_once("new", "", seats, sell, after=old.position)[0].data == b"2"


@pytest.mark.parametrize("lost", ["append", "read"])
def test_a_retry_after_unconfirmed_gets_the_events(lost, proxy, far):
    def change(request, answer):
        has_stored = any("append" in earlier for earlier in proxy.requests)
        is_lost = has_stored and (lost == "append" or "append" not in request)
        return response(401, b"") if is_lost and lost == "read" else b"" if is_lost else answer

    proxy.change = change
    # Only a lost append has to time out.
    with strandline.open(proxy.address, timeout=2 if lost == "append" else 600) as journal:
        while not sold(far):
            with pytest.raises((strandline.Unconfirmed, strandline.Unavailable)) as failure:
                journal.decide_once("a", "", counter(), sell)
    assert (failure.type, failure.value.is_transient) == (strandline.Unconfirmed, True)
    assert far.decide_once("a", "", counter(), never) == list(far.select(SEAT))


def test_only_the_conflict_of_a_decision_is_transient(journal):
    def defeated(sold):
        journal.append(sell(sold))
        return sell(sold)

    with pytest.raises(strandline.Conflict) as of_decision:
        journal.decide_on(counter(), defeated)
    with pytest.raises(strandline.Conflict) as of_condition:
        journal.append(sell(0), strandline.Condition(SEAT))
    assert (of_decision.value.is_transient, of_condition.value.is_transient) == (True, False)


def test_errors_say_whether_a_retry_can_help():
    errors = [getattr(strandline, name) for name in strandline.__all__]
    errors = [error for error in errors if isinstance(error, type) and issubclass(error, strandline.Error)]
    transient = {error.__name__ for error in errors if error("").is_transient}
    assert transient == {"Locked", "StorageError", "Unavailable", "Unconfirmed"}


def test_wrong_arguments_are_refused(tmp_path):
    state = States(0, never).of(Query())
    with strandline.open(tmp_path) as journal:
        for id in "", "a\n", "a" * 248:
            with pytest.raises(ValueError, match="the request id must have"):
                journal.decide_once(id, "", state, never)
        wrong = {"id": (7, "", state, never), "content": ("a", {}, state, never), "states": ("a", "", [], never)}
        for name, arguments in {**wrong, "rule": ("a", "", state, None)}.items():
            with pytest.raises(TypeError, match=f"^{name} must be"):
                journal.decide_once(*arguments)
