//! Named followers. The simulator has the crashes and the faults of the network.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use strandline::core::store::named::{self, CHECKPOINT_TYPE, Checkpoint, Name, State, TrimPlan};
use strandline::tools::StoreCalls;
use strandline::{
    Config, EventStore, Filter, NamedFollower, OwnedDraft, OwnedEvent, Query, Seq, States, StoreError,
    StoreSelection, Verify,
};
use strandline_testkit::{PATIENCE, wait_until};

use super::places::Place;

pub(super) type Reaction = Result<Vec<OwnedDraft>, Box<dyn std::error::Error + Send + Sync>>;

const SHORT: Duration = Duration::from_millis(500);
/// A takeover after this patience would fail the test.
pub(super) const ENDLESS: Duration = Duration::from_secs(86_400);

pub(super) fn of_type(event_type: &str) -> Query {
    Filter::all().event_type(event_type).into()
}

pub(super) fn invoice(id: u32) -> OwnedDraft {
    OwnedDraft::new("invoice", "/billing", id.to_string())
}

fn other() -> OwnedDraft {
    OwnedDraft::new("other", "/billing", "")
}

pub(super) fn id_of(event: &OwnedEvent) -> u32 {
    str::from_utf8(event.payload()).unwrap().parse().unwrap()
}

pub(super) fn mail(invoice: &OwnedEvent) -> Reaction {
    Ok(vec![OwnedDraft::new("mail", "/mailer", invoice.payload())])
}

pub(super) fn mailer(store: &EventStore, patience: Duration) -> NamedFollower {
    store.named_follower("mailer", of_type("invoice")).patience(patience)
}

pub(super) fn mails(store: &EventStore, after: Seq) -> Vec<u32> {
    store.select(of_type("mail")).after(after).load().unwrap().iter().map(id_of).collect()
}

fn checkpoints(store: &EventStore) -> Vec<Checkpoint> {
    let events = store.select(of_type(CHECKPOINT_TYPE)).load().unwrap();
    events.iter().map(|event| Checkpoint::parse(event.payload()).unwrap()).collect()
}

fn last(store: &EventStore) -> Seq {
    store.select(Filter::all()).backwards().limit(0).load().unwrap().position().seq()
}

/// Closes a follower even if the test panics, so that its thread ends.
pub(super) struct CloseOnDrop<'a>(pub(super) &'a NamedFollower);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Runs an instance during some steps, and closes it.
fn running(
    follower: &NamedFollower,
    handler: impl FnMut(&OwnedEvent) -> Reaction + Send,
    steps: impl FnOnce(),
) {
    thread::scope(|scope| {
        let run = scope.spawn(|| follower.run(handler));
        let closer = CloseOnDrop(follower);
        steps();
        drop(closer);
        run.join().unwrap().unwrap();
    });
}

pub(super) fn catch_up(follower: &NamedFollower, handler: impl FnMut(&OwnedEvent) -> Reaction + Send) {
    running(follower, handler, || assert!(follower.wait_caught_up(PATIENCE).unwrap()));
}

fn move_mailer(place: &Place, through: Option<Seq>) -> Result<(), String> {
    let store = place.handle();
    let name = Name::new("mailer").unwrap();
    let moved = place.runtime().block_on(named::move_name(&mut StoreCalls::new(&store), &name, through));
    moved.map(drop).map_err(|failure| failure.message)
}

pub(super) fn a_closed_follower_hands_over_at_once(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1), other()]).unwrap();
    let first = mailer(&place.handle(), ENDLESS);
    assert!(!first.wait_caught_up(Duration::from_millis(20)).unwrap());
    catch_up(&first, mail);

    store.append(&[invoice(2)]).unwrap();
    let second = mailer(&place.handle(), ENDLESS);
    let instance = second.clone();
    let task =
        place.runtime().spawn(async move { instance.run_async(|event| async move { mail(&event) }).await });
    assert!(place.runtime().block_on(first.wait_caught_up_async(PATIENCE)).unwrap());
    second.close();
    place.runtime().block_on(task).unwrap().unwrap();

    assert_eq!(mails(&store, Seq::ZERO), [1, 2]);
    assert_eq!(checkpoints(&store).pop().unwrap().state, State::Released);
}

pub(super) fn a_standby_takes_over_from_a_stalled_holder(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let (has_stalled, stalled) = mpsc::channel();
    let (resume, resumed) = mpsc::channel::<()>();
    let stalling = move |event: &OwnedEvent| {
        _ = has_stalled.send(());
        _ = resumed.recv();
        mail(event)
    };

    running(&mailer(&place.handle(), SHORT), stalling, || {
        stalled.recv_timeout(PATIENCE).unwrap();
        store.append(&[invoice(2)]).unwrap();
        catch_up(&mailer(&place.handle(), SHORT), mail);
        drop(resume);
    });
    assert_eq!(mails(&store, Seq::ZERO), [1, 2]);
    assert_eq!(checkpoints(&store)[1].patience_ms, 1000);
}

pub(super) fn a_failing_handler_skips_nothing_and_splits_no_batch(place: &Place) {
    let store = place.handle();
    let first = store.append(&[invoice(1), other()]).unwrap();
    let batch = store.append(&[invoice(2), other(), invoice(3), other()]).unwrap();
    let mut calls = Vec::new();
    let failing = |event: &OwnedEvent| {
        calls.push(id_of(event));
        match calls.len() {
            3 => Err("the mail server is down".into()),
            4 => Ok(vec![OwnedDraft::new("", "/mailer", "")]),
            _ => mail(event),
        }
    };
    catch_up(&mailer(&store, SHORT), failing);

    assert_eq!(calls, [1, 2, 3, 3, 3]);
    assert_eq!(mails(&store, Seq::ZERO), [1, 2, 3]);
    let all = checkpoints(&store);
    let failures = all.iter().filter(|checkpoint| checkpoint.state == State::Failed);
    let failures = Vec::from_iter(failures.map(|checkpoint| (checkpoint.through, checkpoint.failed)));
    assert_eq!(failures, [(first.end.previous(), Some(batch.start.next().next())); 2]);
    assert_eq!(all.last().unwrap().failed, None);

    let inside = move_mailer(place, Some(batch.start)).unwrap_err();
    assert!(inside.contains("inside an atomic batch; start after its last event, which is 6"), "{inside}");
}

pub(super) fn with_the_option_passing_failures_repeat_nothing_and_one_event_can_be_skipped(place: &Place) {
    let store = place.handle();
    store.append(&Vec::from_iter((1..=7).map(invoice))).unwrap();
    let mut calls = Vec::new();
    let failing = |event: &OwnedEvent| {
        calls.push(id_of(event));
        if calls.len() == 3 || id_of(event) == 6 { Err("too many requests".into()) } else { mail(event) }
    };
    let follower = mailer(&store, SHORT).checkpoint_every(100);
    let is_stuck = || checkpoints(&store).pop().is_some_and(|newest| newest.failed == Some(Seq::new(6)));
    running(&follower, failing, || {
        wait_until("the bad event fails", is_stuck);
        move_mailer(place, Some(Seq::new(6))).unwrap();
        assert!(follower.wait_caught_up(PATIENCE).unwrap());
    });
    calls.retain(|id| *id != 6);
    assert_eq!(calls, [1, 2, 3, 3, 4, 5, 7]);
    assert_eq!(mails(&store, Seq::ZERO), [1, 2, 3, 4, 5, 7]);
}

pub(super) fn with_the_option_the_events_of_a_batch_need_not_fit_together(place: &Place) {
    let store = place.handle();
    store.append(&Vec::from_iter((1..=18).map(invoice))).unwrap();
    let mut calls = 0;
    let rendering = |_: &OwnedEvent| {
        calls += 1;
        Ok(vec![OwnedDraft::new("page", "/printer", vec![b'x'; 100_000])])
    };
    catch_up(&mailer(&store, ENDLESS).checkpoint_every(100), rendering);
    assert_eq!((calls, store.select(of_type("page")).count()), (18, 18));
    assert!(checkpoints(&store).len() > 18, "each large event has its own checkpoint");
}

pub(super) fn events_that_the_store_refuses_count_as_a_failure(place: &Place) {
    let store = place.handle();
    let stored = store.append(&[invoice(1)]).unwrap();
    let large = OwnedDraft::new("mail", "/mailer", vec![b'x'; 9 << 20]);
    let failed = || checkpoints(&store).into_iter().find(|checkpoint| checkpoint.state == State::Failed);
    running(
        &mailer(&store, ENDLESS),
        |_| Ok(vec![large.clone(); 2]),
        || {
            wait_until("the failure is stored", || failed().is_some());
        },
    );
    let failure = failed().unwrap();
    assert_eq!((failure.through, failure.failed), (Seq::ZERO, Some(stored.start)));

    catch_up(&mailer(&store, ENDLESS), mail);
    assert_eq!(mails(&store, Seq::ZERO), [1]);
}

pub(super) fn followers_of_all_events_get_no_checkpoints(place: &Place) {
    let store = place.handle();
    let seen = Mutex::new(Vec::new());
    let note = |event: &OwnedEvent| {
        seen.lock().unwrap().push(event.event_type().to_owned());
        Ok(Vec::new())
    };
    let [one, two] = ["one", "two"].map(|name| place.handle().named_follower(name, Filter::all()));
    running(&one, note, || {
        running(&two, note, || {
            for id in 0..3 {
                store.append(&[invoice(id)]).unwrap();
                assert!(one.wait_caught_up(PATIENCE).unwrap() && two.wait_caught_up(PATIENCE).unwrap());
            }
        });
    });
    assert_eq!(*seen.lock().unwrap(), ["invoice"; 6]);
    // Each name has a claim, a checkpoint for each event, and a release.
    assert_eq!(checkpoints(&store).len(), 10);
}

pub(super) fn bookkeeping_is_invisible_and_the_last_visible_event_ends_its_batch(place: &Place) {
    type Seen = Vec<(String, bool)>;
    let describe = |event: &OwnedEvent| (event.event_type().to_owned(), event.continues_batch());
    let states = || {
        States::new(1, Seen::new(), move |seen, event| {
            seen.push(describe(event));
            Ok(())
        })
    };
    let store = place.handle();
    let cached = states();
    store.append(&[invoice(1), invoice(2)]).unwrap();
    store.read_state(cached.of(Filter::all())).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    let before = store.select(Filter::all()).load().unwrap();
    let handled = Mutex::new(Seen::new());
    catch_up(&store.named_follower("audit", Filter::all()), |event| {
        handled.lock().unwrap().push(describe(event));
        Ok(Vec::new())
    });

    let visible = [("invoice", true), ("invoice", false), ("mail", true), ("mail", false)];
    let visible = visible.map(|(event_type, continues)| (event_type.to_owned(), continues));
    let selected =
        |selection: StoreSelection| Seen::from_iter(selection.load().unwrap().iter().map(describe));
    assert_eq!(handled.into_inner().unwrap(), visible);
    assert_eq!(selected(store.select(Filter::all())), visible);
    assert_eq!(selected(store.select(of_type("mail"))), visible[2..]);
    assert_eq!(selected(store.select(Filter::all()).limit(3)), visible[..3]);
    assert_eq!(selected(store.select(Filter::all()).backwards().limit(1)), visible[3..]);
    assert_eq!(selected(store.select(Filter::all().source("/strandline/follower/mailer"))), []);
    let batch = store.follow(Filter::all()).next_batch(Some(PATIENCE)).unwrap().unwrap();
    assert_eq!(Seen::from_iter(batch.iter().map(describe)), visible);
    for states in [cached, states()] {
        assert_eq!(store.read_state(states.of(Filter::all())).unwrap().0, visible);
    }

    let with_checkpoints = selected(store.select(of_type("mail").or(of_type(CHECKPOINT_TYPE))));
    assert!(with_checkpoints.iter().all(|(event_type, continues)| *continues == (event_type == "mail")));
    let conflict = store.append_if(of_type(CHECKPOINT_TYPE).after(before.position()), &[other()]);
    assert!(matches!(conflict, Err(StoreError::Conflict { .. })), "{conflict:?}");
    store.append_if(Query::of(Filter::all()).after(before.position()), &[other()]).unwrap();
}

#[test]
fn a_follower_of_a_reopened_directory_replaces_its_dead_holder_at_once() {
    let directory = strandline::Directory::in_memory();
    let store = EventStore::open_with(&directory, Default::default()).unwrap();
    store.append(&[invoice(1)]).unwrap();
    let crashed = mailer(&store, ENDLESS).run(|_| Ok(store.close().map(|()| Vec::new())?));
    assert!(matches!(crashed, Err(StoreError::Closed)), "{crashed:?}");

    let store = EventStore::open_with(&directory, Default::default()).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    assert_eq!(mails(&store, Seq::ZERO), [1]);
}

pub(super) fn only_a_new_name_starts_after_its_position(place: &Place) {
    let store = place.handle();
    let old = store.position(store.append(&[invoice(1)]).unwrap().start).unwrap();
    store.append(&[invoice(2)]).unwrap();
    catch_up(&store.named_follower("mailer", of_type("invoice").after(old)), mail);

    let newest = store.position(store.append(&[invoice(3)]).unwrap().start).unwrap();
    catch_up(&store.named_follower("mailer", of_type("invoice").after(newest)), mail);
    assert_eq!(mails(&store, Seq::ZERO), [2, 3]);

    let foreign = "1@0123456789abcdef".parse().unwrap();
    if place.kind == super::places::Kind::Directory {
        let error = store.named_follower("new", of_type("invoice").after(foreign)).run(mail).unwrap_err();
        assert!(matches!(error, StoreError::StalePosition { .. }), "{error}");
        let waited = store.named_follower("new", of_type("invoice").after(foreign)).wait_caught_up(PATIENCE);
        assert!(matches!(waited, Err(StoreError::StalePosition { .. })), "{waited:?}");
    }
}

pub(super) fn another_query_needs_an_operator(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let either = || of_type("invoice").or(of_type("reminder"));
    catch_up(&store.named_follower("mailer", either()), mail);
    catch_up(&store.named_follower("mailer", of_type("reminder").or(of_type("invoice"))), mail);

    store.append(&[invoice(2)]).unwrap();
    let error = mailer(&store, ENDLESS).run(mail).unwrap_err();
    assert!(matches!(error, StoreError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("run `strandline followers STORE --move mailer`"), "{error}");

    move_mailer(place, None).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    assert_eq!(mails(&store, Seq::ZERO), [1, 2]);
}

pub(super) fn a_trimmed_name_never_starts_as_a_new_one(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    let cut = store.append(&[invoice(2)]).unwrap().start;
    store.append(&[invoice(3)]).unwrap();
    let after_cut = of_type("invoice").after(store.position(cut).unwrap());
    place.trim_to(cut.next());

    let follower = store.named_follower("mailer", after_cut);
    for error in [follower.run(mail).unwrap_err(), follower.wait_caught_up(PATIENCE).unwrap_err()] {
        assert!(matches!(error, StoreError::MissingEvents { .. }), "{error}");
        assert!(error.to_string().contains("--move mailer --through NUMBER"), "{error}");
        assert!(error.to_string().ends_with(&format!("lacks the events before {}", cut.next())), "{error}");
    }
    assert!(move_mailer(place, Some(cut.previous())).unwrap_err().contains("were trimmed"));
    move_mailer(place, Some(cut)).unwrap();
    catch_up(&follower, mail);
    assert_eq!(mails(&store, cut), [3]);
}

pub(super) fn a_renewed_holder_outlasts_a_trim(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let follower = mailer(&place.handle(), ENDLESS);
    running(&follower, mail, || {
        assert!(follower.wait_caught_up(PATIENCE).unwrap());
        let first = store.append(&[other()]).unwrap().end;
        let calls = &mut StoreCalls::new(&store);
        let mut plan = place.runtime().block_on(TrimPlan::new(calls, Seq::new(1), first)).unwrap();
        place.runtime().block_on(plan.renew(calls)).unwrap();
        assert_eq!((plan.renewed().len(), plan.stranded().len()), (1, 0));
        place.trim_to(first);

        store.append(&[invoice(2)]).unwrap();
        assert!(follower.wait_caught_up(PATIENCE).unwrap());
        assert_eq!(mails(&store, first.previous()), [2]);
    });
}

pub(super) fn a_trim_up_to_its_digest_stops_a_working_holder(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    let follower = mailer(&store, ENDLESS);
    let result = follower.run(|event| {
        place.trim_to(last(&store).next());
        follower.close();
        mail(event)
    });
    // A directory has a history, with which it can still check the position.
    let is_checked = place.kind == super::places::Kind::Directory;
    assert_eq!(matches!(result, Err(StoreError::MissingEvents { .. })), !is_checked, "{result:?}");
    assert_eq!(mails(&store, Seq::new(3)).len(), usize::from(is_checked));
}

pub(super) fn a_malformed_checkpoint_stops_the_name_until_it_is_moved(place: &Place) {
    let store = place.handle();
    store.append(&[invoice(1)]).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    let bad =
        OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/mailer", r#"{"version":1,"state":"held"}"#);
    for forged in [bad.clone(), bad.clone().at(strandline::timestamp())] {
        assert!(matches!(store.append(&[forged]), Err(StoreError::Invalid { .. })));
    }
    let end = store.position(last(&store)).unwrap();
    let calls = &mut StoreCalls::new(&store);
    assert!(
        place
            .runtime()
            .block_on(named::Store::append_if(calls, &of_type("other"), end, None, &[bad]))
            .unwrap()
    );
    let seq = last(&store);
    store.append(&[invoice(2)]).unwrap();

    let error = mailer(&store, ENDLESS).run(mail).unwrap_err().to_string();
    let expected =
        format!("follower mailer: its checkpoint, event {seq}, is unusable: its member `through` is missing");
    assert!(error.starts_with(&expected), "{error}");
    assert!(move_mailer(place, None).is_err());
    move_mailer(place, Some(seq)).unwrap();
    catch_up(&mailer(&store, ENDLESS), mail);
    assert_eq!(mails(&store, Seq::ZERO), [1, 2]);
}

pub(super) fn a_run_ends_with_its_store_and_checks_its_settings(place: &Place) {
    let store = place.handle();
    let never = mailer(&store, ENDLESS).checkpoint_every(0);
    for follower in [store.named_follower("a b", Filter::all()), mailer(&store, Duration::ZERO), never] {
        assert!(matches!(follower.run(mail), Err(StoreError::Invalid { .. })));
    }
    let closed = mailer(&store, ENDLESS);
    closed.close();
    closed.run(mail).unwrap();
    assert_eq!(last(&store), Seq::ZERO);

    let follower = mailer(&store, ENDLESS);
    let run = thread::spawn(move || follower.run(mail));
    wait_until("the name is claimed", || !checkpoints(&store).is_empty());
    store.close().unwrap();
    assert!(matches!(run.join().unwrap(), Err(StoreError::Closed)));
}

/// Copies the events that `keeps` chooses into a new store, as an export and an import would.
fn imported(store: &EventStore, keeps: impl Fn(&OwnedEvent) -> bool, before: &[OwnedDraft]) -> EventStore {
    let copy = EventStore::open_with(&strandline::Directory::in_memory(), Default::default()).unwrap();
    let kept = store.journal().unwrap().events(..).map(Result::unwrap).filter(keeps);
    let kept = kept.map(|it| OwnedDraft::new(it.event_type(), it.source(), it.payload()).at(it.timestamp()));
    for draft in before.iter().cloned().chain(kept) {
        copy.journal().unwrap().append_tagged(None, &[draft]).unwrap();
    }
    copy
}

#[test]
fn the_work_before_lost_events_is_stored() {
    let store = EventStore::open_with(&strandline::Directory::in_memory(), Default::default()).unwrap();
    store.append(&[invoice(1), other()]).unwrap();
    store.journal().unwrap().append(strandline::EventDraft::lost()).unwrap();
    store.append(&[invoice(2)]).unwrap();
    let moved = r#"{"version":1,"state":"moved","through":0,"patience_ms":0,"landmarks":[]}"#;
    let moved = OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/mailer", moved);
    store.journal().unwrap().append_tagged(None, &[moved]).unwrap();

    let error = mailer(&store, ENDLESS).run(mail).unwrap_err();
    assert!(matches!(error, StoreError::MissingEvents { .. }), "{error}");
    assert!(error.to_string().contains("after its checkpoint at 2"), "{error}");
    assert_eq!(mails(&store, Seq::new(3)), [1]);
}

#[test]
fn a_moved_name_notices_a_shift_among_equal_events() {
    let place = Place::new(super::places::Kind::Directory);
    let store = place.handle();
    let equal = || invoice(1).at(strandline::Timestamp::from_millis(7));
    for _ in 0..6 {
        store.append(&[equal()]).unwrap();
    }
    move_mailer(&place, Some(Seq::new(3))).unwrap();

    let shifted =
        [imported(&store, |event| event.seq().get() != 1, &[]), imported(&store, |_| true, &[equal()])];
    for copy in shifted {
        let waited = mailer(&copy, ENDLESS).wait_caught_up(Duration::ZERO);
        assert!(matches!(waited, Err(StoreError::StalePosition { .. })), "{waited:?}");
    }
}

#[test]
fn a_follower_notices_each_shift_of_the_numbers() {
    let store = EventStore::open_with(&strandline::Directory::in_memory(), Default::default()).unwrap();
    let follower = mailer(&store, ENDLESS);
    let crashed_at = AtomicUsize::new(0);
    running(
        &follower,
        |_| Ok(Vec::new()),
        || {
            for _ in 0..2 {
                store.append(&[other(), invoice(1), invoice(2), invoice(3)]).unwrap();
                assert!(follower.wait_caught_up(PATIENCE).unwrap());
            }
            crashed_at.store(store.journal().unwrap().events(..).count(), Ordering::Relaxed);
        },
    );
    let end = crashed_at.into_inner() as u64;
    let check = |copy: EventStore| mailer(&copy, ENDLESS).wait_caught_up(Duration::ZERO);

    assert!(check(imported(&store, |event| event.seq().get() <= end, &[])).unwrap());
    let mut shifted = vec![imported(&store, |event| event.seq().get() <= end, &[other()])];
    for left_out in 1..end {
        shifted.push(imported(
            &store,
            |event| event.seq().get() <= end && event.seq().get() != left_out,
            &[],
        ));
    }
    for copy in shifted {
        let error = check(copy).unwrap_err();
        assert!(matches!(error, StoreError::StalePosition { .. }), "{error}");
        assert!(error.to_string().contains("an import has renumbered them"), "{error}");
    }
}

#[test]
fn index_files_and_unwritten_events_hide_bookkeeping_too() {
    let directory = strandline::Directory::in_memory();
    let config = Config { segment_bytes: 1 << 16, verify: Verify::Quick, ..Config::default() };
    let answered =
        [invoice(1), OwnedDraft::new(CHECKPOINT_TYPE, "/strandline/follower/mailer", vec![0; 1_000])];
    let store = EventStore::open_with(&directory, config.clone()).unwrap();
    for _ in 0..300 {
        store.journal().unwrap().append_tagged(None, &answered).unwrap();
    }
    store.select(of_type("invoice")).load().unwrap();
    store.close().unwrap();

    let store = EventStore::open_with(&directory, config).unwrap();
    store.journal().unwrap().set_index_cache_bytes(0);
    let describe =
        |event: Result<OwnedEvent, _>| event.map(|it| (it.seq().get(), it.continues_batch())).unwrap();
    let expected = Vec::from_iter((0..300).map(|index| (2 * index + 1, false)));
    for query in [Filter::all().into(), of_type("invoice")] {
        assert!(store.select(&query).map(describe).eq(expected.clone()));
        assert!(store.select(&query).backwards().map(describe).eq(expected.iter().copied().rev()));
    }

    let batch_ends = States::new(1, 0, |count, event| {
        *count += u32::from(!event.continues_batch());
        Ok(())
    });
    store.read_state(batch_ends.of(Filter::all())).unwrap();
    let _ticket =
        store.journal().unwrap().append_if_nowait(None, answered.iter().map(OwnedDraft::as_draft)).unwrap();
    let decided = store.decide_on(batch_ends.of(Filter::all()), |count| {
        assert_eq!(*count, 301);
        Ok::<_, StoreError>(vec![other()])
    });
    decided.unwrap();
}
