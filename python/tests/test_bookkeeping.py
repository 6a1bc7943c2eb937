"""The events of named followers, as other programs meet them."""

import asyncio

import pytest
from mailers import CHECKPOINT, INVOICE, OTHER, SOURCE, catch_up, checkpoints, mailed, mailer_of, place_of, send

import strandline
from strandline import Event, Query, States

FORGED = [
    Event(CHECKPOINT, SOURCE, '{"version":1,"state":"moved","through":1,"patience_ms":0,"landmarks":[]}'),
    Event("follower.names", "/strandline/followers", '{"version":1,"names":[],"complete":true}'),
    Event("strandline-erasure", "strandline", '{"events":[1]}'),
    Event("strandline-erasure", "/shop", '{"events":[],"events":[1]}'),
]


def types_of(events):
    return [(event.type, event.continues_batch) for event in events]


def test_only_a_query_that_names_its_type_matches_bookkeeping(journal):
    journal.append([INVOICE] * 2)
    catch_up(mailer_of(journal), send)
    visible = [("invoice.issued", True), ("invoice.issued", False), ("mail.sent", True), ("mail.sent", False)]
    assert types_of(journal.select()) == visible
    assert types_of(journal.follow(timeout=0)) == visible
    for limit in range(1, 5):
        assert types_of(journal.select(limit=limit)) == visible[:limit]
        assert types_of(journal.select(backwards=True, limit=limit)) == visible[::-1][:limit]
    assert not journal.select(source=SOURCE)
    assert len(journal.select(Query() | Query(type=CHECKPOINT))) == len(visible) + len(checkpoints(journal))


def test_bookkeeping_changes_no_fold_and_breaks_no_condition(journal):
    counts = States(0, lambda count, _: count + 1)
    journal.append(INVOICE)
    before = journal.select()
    assert journal.read_state(counts.of(Query()))[0] == 1
    catch_up(mailer_of(journal), lambda _: None)
    assert journal.read_state(counts.of(Query()))[0] == 1
    with pytest.raises(strandline.Conflict):
        journal.append(OTHER, strandline.Condition(Query(type=CHECKPOINT), before.position))
    journal.append(OTHER, before.unchanged())


def test_a_follower_of_all_events_sees_the_end_of_a_batch_of_returned_events(journal):
    journal.append([INVOICE] * 2)
    catch_up(mailer_of(journal), send)
    seen = []
    for _ in range(2):
        catch_up(journal.named_follower("audit"), seen.append)
    assert types_of(seen) == types_of(journal.select())


@pytest.mark.parametrize("forged", FORGED)
def test_no_append_or_decision_forges_a_checkpoint_or_a_notice(journal, forged):
    state = States(0, lambda count, _: count).of(Query())
    calls = [
        lambda: journal.append([OTHER, forged]),
        lambda: asyncio.run(journal.append_async(forged)),
        lambda: journal.decide(Query(), lambda _: forged),
        lambda: journal.decide_on(state, lambda _: [forged]),
    ]
    for call in calls:
        with pytest.raises(ValueError, match="reserved"):
            call()
    assert journal.append(OTHER) == range(1, 2)


def test_the_copy_of_a_checkpoint_is_refused(journal):
    journal.append(INVOICE)
    catch_up(mailer_of(journal), send)
    with pytest.raises(ValueError, match="leave these events out"):
        journal.append(journal.select(type=CHECKPOINT)[0])
    assert place_of(journal)[0] == "released"


def test_a_follower_that_would_feed_itself_ends_and_skips_nothing(journal):
    journal.append(INVOICE)
    follower = journal.named_follower("mailer", source=INVOICE.source)
    with pytest.raises(strandline.Refused, match="matches the follower's own query"):
        follower.run(lambda _: Event("mail.sent", INVOICE.source))
    assert place_of(journal) == ("released", 0)
    catch_up(follower, send)
    assert mailed(journal) == [1]
