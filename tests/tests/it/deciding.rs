//! Decisions, and the positions of saved states.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use strandline::bus::{BusSettings, EventBus};
use strandline::core::storage::Unmet;
use strandline::maintenance::restore_directory;
use strandline::raw::DecideError;
use strandline::{
    AppendError, Condition, Config, Directory, EventDraft, EventFraming, EventJournal, Filter, FollowError,
    Follower, OwnedDraft, OwnedEvent, Position, Query, ReadError, ReadStep, ReadUpTo, Seq, SyncPolicy,
    backup_directory,
};
use tempfile::TempDir;

type Ruling = Result<Vec<OwnedDraft>, DecideError>;

/// Returns the outcome of a decision that can fail only to read.
fn or_read_error(decided: Result<Range<Seq>, DecideError>) -> Result<Range<Seq>, ReadError> {
    decided.map_err(|error| match error {
        DecideError::Read(error) => error,
        other => panic!("{other}"),
    })
}

fn in_memory(config: Config) -> EventJournal {
    EventJournal::open_with(&Directory::in_memory(), "a", config).unwrap().0
}

fn event(tags: &[&str]) -> OwnedDraft {
    OwnedDraft::new("t", "/s", "").tagged(tags)
}

/// Returns the query and the rule of a booking. A course has 5 seats, and a student at most 3 courses.
fn booking(course: usize, student: usize) -> (Query, impl FnMut(&[OwnedEvent]) -> Ruling) {
    let (course, student) = (format!("course:{course}"), format!("student:{student}"));
    (Query::tagged(&course).or(Query::tagged(&student)), move |events: &[OwnedEvent]| {
        let count = |tag| events.iter().filter(|event| event.tags().contains(tag)).count();
        Ok((count(&course) < 5 && count(&student) < 3)
            .then(|| event(&[&course, &student]))
            .into_iter()
            .collect())
    })
}

fn check_bookings(journal: &EventJournal) {
    let count = |tag: String| journal.matching(Query::tagged(&tag)).count();
    assert_eq!([0, 1, 2, 3, 4, 5].map(|student| count(format!("student:{student}"))), [3; 6]);
    assert!((0..8).all(|course| count(format!("course:{course}")) <= 5));
}

#[test]
fn threads_keep_a_rule_about_two_entities() {
    let journal = &in_memory(Config { segment_bytes: 500, ..Config::default() });
    std::thread::scope(|scope| {
        for course in 0..8 {
            scope.spawn(move || {
                (0..6).map(|student| booking(course, student)).for_each(|(query, rule)| {
                    journal.decide(query, rule).unwrap();
                });
            });
        }
    });
    check_bookings(journal);
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_keep_it_on_a_bus() {
    let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap();
    let book = |n: usize| {
        let (bus, (query, rule)) = (bus.clone(), booking(n % 8, n / 8));
        async move { bus.events().decide_async(query, rule).await.unwrap() }
    };
    let stored = (0..48).map(book).collect::<tokio::task::JoinSet<_>>().join_all().await;
    assert_eq!(stored.iter().filter(|numbers| !numbers.is_empty()).count(), 18);
    check_bookings(bus.events());
    bus.close_async().await.unwrap();
}

#[test]
fn only_a_matching_event_repeats_the_rule_which_then_gets_all_events() {
    let journal = in_memory(Config::default());
    journal.append_tagged(None, &[event(&["a"])]).unwrap();
    let (mut seen, mut meanwhile) = (Vec::new(), ["a", "b"].into_iter());
    let stored = journal.decide(Query::tagged("a"), |events| -> Ruling {
        seen.push(events.iter().map(|event| event.seq().get()).collect::<Vec<_>>());
        journal.append_tagged(None, &[event(&[meanwhile.next().unwrap()])])?;
        Ok(vec![event(&["a"]), event(&[])])
    });
    assert_eq!((stored.unwrap(), seen), (Seq::new(4)..Seq::new(6), vec![vec![1], vec![1, 2]]));
    let refused = journal.decide(Filter::all(), |_| -> Ruling { Err(AppendError::NoSpace.into()) });
    assert!(matches!(refused, Err(DecideError::Append(AppendError::NoSpace))), "{refused:?}");
    assert_eq!(journal.next_seq(), Seq::new(6));
}

#[test]
fn a_decision_sees_acknowledged_events_under_a_weak_sync_policy() {
    for index_events in [false, true] {
        let journal = in_memory(Config { sync: SyncPolicy::Never, index_events, ..Config::default() });
        journal.append_tagged(None, &[event(&["a"])]).unwrap();
        let mut seen = Vec::new();
        let look = |events: &[OwnedEvent]| -> Ruling {
            seen.push(events.len());
            Ok(vec![])
        };
        assert!(journal.decide(Query::tagged("a"), look).unwrap().is_empty());
        assert_eq!(seen, [1]);
    }
}

#[test]
fn a_decision_fails_on_trimmed_events_unless_a_saved_state_covers_them() {
    let journal = in_memory(Config::default());
    (0..3).for_each(|_| _ = journal.append_tagged(None, &[event(&["a"])]).unwrap());
    journal.trim_to(Seq::new(3)).unwrap();
    let rule = |events: &[OwnedEvent]| -> Ruling { Ok(events.iter().map(|_| event(&[])).collect()) };
    let trimmed = ReadError::Trimmed { first: Seq::new(3) };
    assert_eq!(or_read_error(journal.decide(Query::tagged("new"), rule)), Err(trimmed));
    let saved = Query::tagged("a").after(journal.position(Seq::new(2)));
    assert_eq!(or_read_error(journal.decide(saved, rule)), Ok(Seq::new(4)..Seq::new(5)));
}

#[test]
fn a_decision_on_the_event_0_ends() {
    let journal = in_memory(Config { first_seq: Some(Seq::ZERO), ..Config::default() });
    journal.append_tagged(None, &[event(&["a"])]).unwrap();
    let stored = journal.decide(Query::tagged("a"), |_| -> Ruling { Ok(vec![event(&[])]) });
    assert_eq!(stored.unwrap(), Seq::new(1)..Seq::new(2));
}

fn append(path: &Path) -> Position {
    let journal = EventJournal::open(path).unwrap();
    journal.position(journal.append(EventDraft::new("t", "/s", b"")).unwrap())
}

fn follower(path: &Path, saved: Position) -> Follower<EventFraming> {
    Follower::open(path, "event-journal", Seq::new(1), ReadUpTo::Durable).unwrap().resume(saved)
}

#[test]
fn a_position_outlasts_a_restore_only_if_the_backup_has_its_event() {
    let root = TempDir::new().unwrap();
    let [live, backup, restored] = ["live", "backup", "restored"].map(|name| root.path().join(name));
    let shared = append(&live);
    backup_directory(&live, &backup).unwrap();
    let replaced: Position = append(&live).to_string().parse().unwrap();
    restore_directory(&backup, &restored, None).unwrap();
    let mut early = follower(&restored, replaced);
    assert!(matches!(early.next_batch(Some(Duration::ZERO)), Ok(ReadStep::PastEnd { .. })));
    let (new, other) = ([append(&restored), append(&restored)], append(&root.path().join("other")));
    assert_eq!(new[0].seq(), replaced.seq());

    let journal = EventJournal::open(&restored).unwrap();
    for (saved, later) in [(Position::START, 3), (shared, 2), (new[0], 1)] {
        assert_eq!(journal.resume(saved), Ok(saved.seq()));
        assert_eq!(journal.matching(Query::of(Filter::all()).after(saved)).flatten().count(), later);
        let mut follower = follower(&restored, saved);
        let Ok(ReadStep::Records(batch)) = follower.next_batch(None) else { panic!("{saved}") };
        assert_eq!((batch.first(), follower.position(new[1].seq())), (saved.seq().next(), new[1]));
    }
    assert!(matches!(early.next_batch(None), Err(FollowError::Replaced { .. })));
    for position in [replaced, other] {
        let (error, scope) = (ReadError::OtherHistory { position }, Query::of(Filter::all()).after(position));
        assert_eq!(journal.resume(position), Err(error));
        let mut selection = journal.matching(scope.clone());
        assert_eq!(selection.by_ref().collect::<Vec<_>>(), [Err(error)]);
        assert!(journal.resume(selection.position()).is_err());
        let decided = journal.decide(scope, |_| -> Ruling { panic!("the state is wrong") });
        assert_eq!(or_read_error(decided), Err(error));
        assert!(matches!(follower(&restored, position).next_batch(None), Err(FollowError::Replaced { .. })));
    }
    for text in ["", "7", "@0000000000000001", "7@1", "-1@0000000000000001"] {
        assert!(text.parse::<Position>().is_err(), "{text}");
    }
}

#[test]
fn a_position_covers_only_events_that_were_read_and_are_durable() {
    let root = TempDir::new().unwrap();
    let (directory, config) = (Directory::open(root.path()).unwrap(), Config::default());
    let config = Config { sync: SyncPolicy::Never, ..config };
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    let last = journal.append_tagged(None, &[event(&[]), event(&[])]).unwrap().end.previous();
    let mut early =
        Follower::<EventFraming>::open(root.path(), "event-journal", last, ReadUpTo::Written).unwrap();
    assert!(matches!(early.next_batch(None), Ok(ReadStep::Records(_))));
    let unsynced = [journal.position(last), early.position(last)];
    journal.flush().unwrap();
    for position in unsynced {
        assert_eq!(journal.resume(position), Err(ReadError::OtherHistory { position }));
    }
    for (before, covered) in [(last.next(), last), (last, last.previous())] {
        let mut selection = journal.select(Filter::all()).before(before);
        assert!(selection.by_ref().all(|event| event.is_ok()));
        assert_eq!(journal.resume(selection.position()), Ok(covered));
    }
}

#[test]
fn a_follower_does_not_resume_without_a_manifest() {
    let root = TempDir::new().unwrap();
    let [saved, _] = [append(root.path()), append(root.path())];
    std::fs::remove_file(root.path().join("event-journal.manifest")).unwrap();
    assert!(matches!(follower(root.path(), saved).next_batch(None), Err(FollowError::Replaced { .. })));
    assert!(matches!(follower(root.path(), Position::START).next_batch(None), Ok(ReadStep::Records(_))));
}

#[test]
fn a_bus_that_has_lost_its_newest_events_decides_nothing_until_that_is_accepted() {
    let root = TempDir::new().unwrap();
    let open =
        || EventBus::open_with(&Directory::open(root.path()).unwrap(), BusSettings::keep_all()).unwrap().0;
    let claim = |bus: &EventBus| {
        let rule = |claims: &[OwnedEvent]| -> Ruling {
            Ok(if claims.is_empty() { vec![event(&["ann"])] } else { vec![] })
        };
        or_read_error(bus.events().decide(Query::tagged("ann"), rule))
    };
    let (bus, from) = (open(), Seq::new(2));
    bus.publish(EventDraft::new("t", "/s", b"")).unwrap();
    assert_eq!(claim(&bus), Ok(from..from.next()));
    drop(bus);
    // The first tag has begun this segment.
    std::fs::remove_file(root.path().join("event-journal-00000000000000000002.seg")).unwrap();

    let lost = ReadError::Unaccepted { from };
    for _ in 0..2 {
        let bus = open();
        assert_eq!(claim(&bus), Err(lost));
        let all = || bus.events().select(Filter::all());
        assert_eq!(all().after(from.previous()).next_back(), Some(Err(lost)));
        assert_eq!(all().before(from).flatten().count(), 1);
        let last = bus.publish(EventDraft::new("t", "/s", b"")).unwrap();
        let unchanged = Condition::unmatched(Query::tagged("ann"), last);
        let refused = bus.events().append_tagged(Some(&unchanged), &[event(&["ann"])]);
        assert_eq!(refused, Err(Unmet::Unaccepted { from }.into()));
    }
    // A second loss does not hide the first one.
    let second = open().events().append_tagged(None, &[event(&["bob"])]).unwrap().start;
    std::fs::remove_file(root.path().join("event-journal-00000000000000000004.seg")).unwrap();
    let bus = open();
    assert_eq!(bus.events().select(Filter::all()).before(second).next(), Some(Err(lost)));
    let later = bus.events().select(Filter::all()).after(from).next();
    assert_eq!(later, Some(Err(ReadError::Unaccepted { from: second })));
    drop(bus);
    strandline::tools::accept_faults(Directory::open(root.path()).unwrap().disk(), &Config::default())
        .unwrap();
    assert_eq!(claim(&open()), Ok(Seq::new(4)..Seq::new(5)));
}
