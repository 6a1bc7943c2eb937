//! Hands sessions over to corrected engines, on real files.

mod boundaries;
mod closes;
mod copies;
#[allow(unreachable_pub, reason = "a program shares this file")]
#[path = "../../../shop/engine.rs"]
mod engine;
mod program;
mod wrong_snapshots;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use engine::{CHANGED, CORRECTED, FAULTY, STILL_FAULTY, Shop, WITH_FEE};
use strandline::session::{
    Boundary, CheckOptions, Checked, ExecutionError, HandoverPlan, HandoverRefusal, OnDoubt, Session,
    SessionJournal, SessionOpenError, SessionSettings, hand_over, plan_handover, replay_check_with,
};
use strandline::{Config, Directory, Engine, ReadStep, Seq};
use strandline_core::cluster::Numbered;
use strandline_testkit::wait_until;
use tempfile::TempDir;

use crate::snapshots::wait_for_snapshots;

type OpenError = SessionOpenError<std::num::ParseIntError>;

const EVERY: u64 = 10;

fn settings(snapshot_every: Option<u64>) -> SessionSettings {
    let journal =
        || Config { keeps_old: true, segment_bytes: 700, preallocate_bytes: 0, ..Config::default() };
    SessionSettings { input: journal(), events: journal(), snapshot_every, ..SessionSettings::default() }
}

fn at(command: u64, event: u64) -> Boundary {
    Boundary { command: Seq::new(command), event: Seq::new(event) }
}

/// The directory of a session, with room for copies beside it.
struct Place {
    root: TempDir,
    path: PathBuf,
}

impl Place {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        Self { path: root.path().join("session"), root }
    }

    /// Records the commands with the faulty engine, without snapshots.
    fn with(commands: &[&str]) -> Self {
        let place = Self::new();
        let session = place.open::<FAULTY>(settings(None)).unwrap();
        submit(&session, commands);
        session.close().unwrap();
        place
    }

    /// Works like [`with`](Self::with) for a process that is killed after its last answer.
    fn killed_after(commands: &[&str]) -> Self {
        let place = Self::with(commands);
        fs::remove_file(place.close_file()).unwrap();
        place
    }

    fn close_file(&self) -> PathBuf {
        self.path.join("session-closed")
    }

    /// Records 60 sales and a snapshot, and then a report and a sale that no snapshot contains.
    fn with_snapshot(is_trimmed: bool) -> Self {
        let place = Self::new();
        place.sell::<FAULTY>(60, is_trimmed);
        let session = place.open::<FAULTY>(settings(None)).unwrap();
        submit(&session, &["report", "sell"]);
        session.close().unwrap();
        place
    }

    fn open<const VERSION: u8>(
        &self,
        settings: SessionSettings,
    ) -> Result<Session<Shop<VERSION>>, OpenError> {
        Ok(Session::open_or_create_with(&self.directory(), b"", settings)?.0)
    }

    fn directory(&self) -> Directory {
        Directory::open(&self.path).unwrap()
    }

    /// Adds sales with snapshots. Returns the last answer.
    fn sell<const VERSION: u8>(&self, sales: usize, trims: bool) -> String {
        let session = self.open::<VERSION>(settings(Some(EVERY))).unwrap();
        let first = session.durable_end(SessionJournal::Input).get();
        let mut answer = String::new();
        for command in (first..).take(sales) {
            answer = submit(&session, &["sell"]);
            if command >= first + 2 * EVERY {
                wait_for_snapshots(&session, EVERY, command);
            }
        }
        if trims {
            session.trim(Seq::LAST).unwrap();
        }
        session.close().unwrap();
        answer
    }

    fn plan<const VERSION: u8>(&self, boundary: Option<Boundary>) -> Result<HandoverPlan, OpenError> {
        plan_handover::<Shop<VERSION>>(&self.directory(), boundary)
    }

    fn hand_over<const VERSION: u8>(&self, boundary: Boundary) -> Result<HandoverPlan, OpenError> {
        hand_over::<Shop<VERSION>>(&self.directory(), boundary, OnDoubt::Refuse)
    }

    fn hand_over_anyway<const VERSION: u8>(&self, boundary: Boundary) -> Result<HandoverPlan, OpenError> {
        hand_over::<Shop<VERSION>>(&self.directory(), boundary, OnDoubt::Accept)
    }

    /// Opens the session, and returns its retained events.
    fn events<const VERSION: u8>(&self) -> Vec<String> {
        let session = self.open::<VERSION>(settings(None)).unwrap();
        let mut reader = session.reader(SessionJournal::Events, Seq::new(1));
        session.close().unwrap();
        let mut events = Vec::new();
        loop {
            match reader.next_batch(None).unwrap() {
                ReadStep::Records(batch) => events.extend(batch.records().map(|event| text(event.payload))),
                ReadStep::Trimmed { .. } => {}
                _ => return events,
            }
        }
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(&self.path).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the last event of the last command.
fn submit<E: Engine>(session: &Session<E>, commands: &[&str]) -> String {
    let answers = commands.iter().map(|command| session.submit(command.as_bytes()).unwrap().wait().unwrap());
    let lasts: Vec<_> = answers.map(|answer| text(answer.events.iter().last().unwrap())).collect();
    lasts.last().cloned().unwrap_or_default()
}

fn check<const VERSION: u8>(path: &Path, archive: Option<&Path>) -> Result<Checked, String> {
    let mut options = CheckOptions::default();
    options.archive = archive.map(Path::to_path_buf);
    let checked = replay_check_with::<Shop<VERSION>>(path, &options, |_, _| {});
    checked.map_err(|error| error.to_string())
}

#[track_caller]
fn refusal<T: std::fmt::Debug, X: std::fmt::Debug>(
    result: Result<T, SessionOpenError<X>>,
) -> HandoverRefusal {
    match result {
        Err(SessionOpenError::Handover(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_corrected_engine_continues_after_the_recorded_events() {
    let place = Place::with(&["sell", "report", "sell"]);
    let error = place.open::<FAULTY>(settings(None)).unwrap_err().to_string();
    assert!(
        error.contains("the log has `items in order") && error.contains("hand the session over"),
        "{error}"
    );
    let error = place.open::<CORRECTED>(settings(None)).unwrap_err().to_string();
    assert!(error.contains("hand the session over to this engine"), "{error}");

    let before = place.files();
    let plan = place.plan::<CORRECTED>(None).unwrap();
    assert_eq!((plan.boundary, plan.differing, plan.appends, plan.doubt), (at(3, 3), 1, 0, None));
    assert_eq!(plan.differences[0].command, Some(Seq::new(2)));
    assert!(place.files() == before, "a plan has changed the files");

    place.hand_over::<CORRECTED>(plan.boundary).unwrap();
    let session = place.open::<CORRECTED>(settings(None)).unwrap();
    assert_eq!(submit(&session, &["sell", "report"]), "items sorted");
    drop(session);
    let recorded = text(plan.differences[0].recorded.as_ref().unwrap());
    assert_eq!(place.events::<CORRECTED>(), ["sale 1", &recorded, "sale 3", "sale 4", "items sorted"]);
    let checked = check::<CORRECTED>(&place.path, None).unwrap();
    assert_eq!((checked.handover, checked.is_handover_compared), (Some(at(3, 3)), true));
}

#[test]
fn earlier_engines_are_refused_after_snapshots_trims_and_further_handovers() {
    for is_trimmed in [false, true] {
        let place = Place::with_snapshot(is_trimmed);
        place.hand_over::<CORRECTED>(at(62, 62)).unwrap();
        assert_eq!(place.sell::<CORRECTED>(200, true), "sale 262");
        place.hand_over::<WITH_FEE>(at(262, 262)).unwrap();
        assert_eq!(place.sell::<WITH_FEE>(200, true), "sale 462");
        assert!(!place.path.join("state-00000000000000000000.seg").exists(), "`state` was never trimmed");

        let error = place.open::<FAULTY>(settings(None)).unwrap_err().to_string();
        assert_eq!(
            error,
            "the session was handed over, so `shop/1` no longer owns it; use the program that has `shop/3`"
        );
        assert!(check::<CORRECTED>(&place.path, None).unwrap_err().contains("was handed over"));
        assert_eq!(
            refusal(place.hand_over::<FAULTY>(at(462, 462))),
            HandoverRefusal::UsedId("shop/1".into())
        );
        let checked = check::<WITH_FEE>(&place.path, Some(&place.path)).unwrap();
        assert_eq!((checked.handover, checked.is_handover_compared), (Some(at(262, 262)), true));
    }
}

#[test]
fn a_handover_from_the_setup_survives_restarts_and_is_audited_with_later_snapshots() {
    let place = Place::with(&["sell", "report", "sell"]);
    place.hand_over::<CORRECTED>(at(3, 3)).unwrap();
    // These runs leave pieces without a snapshot, which the next opening removes.
    for _ in 0..3 {
        let session = place.open::<CORRECTED>(settings(Some(1_000))).unwrap();
        submit(&session, &["sell"]);
    }
    assert_eq!(place.sell::<CORRECTED>(60, true), "sale 66");
    let checked = check::<CORRECTED>(&place.path, Some(&place.path)).unwrap();
    assert!(checked.is_handover_compared && checked.is_state_compared, "{checked:?}");
}

#[test]
fn a_noticed_difference_names_both_causes_and_the_session_can_be_rescued() {
    for is_trimmed in [false, true] {
        let place = Place::new();
        place.sell::<FAULTY>(60, is_trimmed);
        let session = place.open::<FAULTY>(settings(Some(EVERY))).unwrap();
        submit(&session, &["report"]);
        submit(&session, &["sell"; 30]);
        wait_until("the difference is noticed", || session.snapshots().failed.is_some());
        let why = session.snapshots().failed.unwrap();
        assert!(why.starts_with("a second run of the engine differs"), "{why}");
        assert!(why.contains("not deterministic, or `save` and `restore` omit"), "{why}");
        session.close().unwrap();
        drop(session);

        let plan = place.hand_over::<CORRECTED>(at(91, 91)).unwrap();
        assert_eq!(plan.to_string().contains("from the snapshot"), is_trimmed, "{plan}");
        assert_eq!(plan.to_string().contains("The snapshot was withdrawn"), is_trimmed, "{plan}");
        assert_eq!(place.sell::<CORRECTED>(40, true), "sale 131");
        check::<CORRECTED>(&place.path, None).unwrap();
    }
}

#[test]
fn an_engine_needs_a_new_id_and_has_to_be_deterministic() {
    let place = Place::with(&["sell", "report", "sell"]);
    let before = place.files();
    assert_eq!(refusal(place.hand_over::<FAULTY>(at(3, 3))), HandoverRefusal::UsedId("shop/1".into()));
    assert_eq!(refusal(place.hand_over::<STILL_FAULTY>(at(3, 3))), HandoverRefusal::NotDeterministic);
    assert!(place.files() == before, "a refusal has changed the files");
}

#[test]
fn an_engine_that_changes_after_its_handover_is_refused() {
    let place = Place::with(&["sell", "report", "sell"]);
    place.hand_over::<CORRECTED>(at(3, 3)).unwrap();
    let error = place.open::<CHANGED>(settings(None)).unwrap_err();
    assert!(matches!(error, OpenError::Execution(ExecutionError::DiffersBeforeHandover { .. })), "{error}");
    assert!(check::<CHANGED>(&place.path, None).unwrap_err().contains("other events than at its handover"));
}

#[test]
fn a_replicated_session_is_refused() {
    let place = Place::new();
    drop(Session::<Numbered<Shop<FAULTY>>>::open_or_create(&place.path, b"").unwrap());
    let replicated = hand_over::<Numbered<Shop<CORRECTED>>>(&place.directory(), at(0, 0), OnDoubt::Accept);
    assert_eq!(refusal(replicated), HandoverRefusal::Replicated);
    assert_eq!(refusal(place.plan::<CORRECTED>(None)), HandoverRefusal::Replicated);
}

#[test]
fn only_a_command_after_the_boundary_can_be_skipped() {
    let place = Place::new();
    let session = place.open::<FAULTY>(settings(None)).unwrap();
    submit(&session, &["sell", "report", "sell"]);
    session.submit(b"crash").unwrap().wait().unwrap_err();
    drop(session);

    let plan = place.plan::<CORRECTED>(None).unwrap();
    assert_eq!((plan.boundary, plan.ends), (at(3, 3), at(4, 3)));
    assert!(plan.to_string().contains("The new engine panics at command 4"), "{plan}");
    assert_eq!(refusal(place.hand_over_anyway::<CORRECTED>(plan.ends)), HandoverRefusal::Panics(Seq::new(4)));
    place.hand_over_anyway::<CORRECTED>(plan.boundary).unwrap();
    let skipping = |command| SessionSettings { skip: Some(Seq::new(command)), ..settings(None) };
    let error = place.open::<CORRECTED>(skipping(2)).unwrap_err().to_string();
    assert!(error.contains("the recorded events do not follow without it"), "{error}");
    assert_eq!(submit(&place.open::<CORRECTED>(skipping(4)).unwrap(), &["sell"]), "sale 4");
}

#[test]
fn an_empty_state_delays_the_snapshots_and_permits_no_trim() {
    let place = Place::new();
    let session = place.open::<CORRECTED>(settings(Some(EVERY))).unwrap();
    submit(&session, &["reset"; 60]);
    wait_until("the empty save is reported", || session.snapshots().failed.is_some());
    session.trim(Seq::LAST).unwrap();
    assert!(place.path.join("input-00000000000000000000.seg").exists());

    wait_until("there is a snapshot", || {
        submit(&session, &["sell"]);
        session.snapshots().newest.is_some()
    });
    let first = session.snapshots();
    assert_eq!(first.failed, None);
    submit(&session, &["reset"; 40]);
    let last_reset = session.durable_end(SessionJournal::Input);
    wait_until("there is a later snapshot", || {
        submit(&session, &["sell"]);
        assert_eq!(session.snapshots().failed, None);
        session.snapshots().newest >= Some(last_reset)
    });
}
