//! Reads the journals of events for a [`Moment`], or for a restore up to a time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

use strandline_core::copy::{Clocks, Cut, Moment};
use strandline_core::directory::{SUBSCRIPTIONS, partners};
use strandline_core::{
    EventFraming, Framing, FramingKind, JournalName, ReadUpTo, RecordFraming, Report, Scan, ScanOptions,
    ScanStep, Seq, StartPoint, Timestamp, Verify,
};

use crate::disk::Disk;
use crate::store::copy::backup::CopyRequest;
use crate::store::copy::error::BackupError;
use crate::store::files::listing::listed_once;
use crate::store::inspect::follower::Follower;
use crate::store::inspect::segment_reader::{SegmentReader, Target};
use crate::store::inspect::step::ReadStep;
use crate::store::inspect::survey::{kind_of, known_journals};
use crate::store::inspect::{Inspection, inspect_within, list};

/// The search gives up after about this many readings of a journal.
const READINGS_MAX: usize = 1_000;
/// One reading gives up after this many reads.
const READS_MAX: usize = 64;

/// The exclusive end of each journal that is cut.
pub(super) type Ends = BTreeMap<JournalName, Seq>;

pub(super) fn clocks() -> Clocks {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    Clocks { monotonic: micros(ORIGIN.elapsed()), wall: UNIX_EPOCH.elapsed().map_or(0, micros) }
}

/// The journals of a directory at one moment. It includes all events that were written before the search.
#[derive(Default)]
pub(super) struct Found {
    pub(super) names: Vec<JournalName>,
    pub(super) ends: Ends,
    followers: BTreeMap<JournalName, Follower<EventFraming>>,
}

impl Found {
    /// Whether no rollback has replaced any of the events since.
    pub(super) fn still_holds(&mut self) -> bool {
        self.followers.values_mut().all(|follower| follower.next_batch(Some(Duration::ZERO)).is_ok())
    }
}

/// Whether a journal has events. Only opaque records can be the subscriptions of a bus or part of a session.
pub(super) fn has_events(disk: &Arc<dyn Disk>, name: &JournalName) -> bool {
    kind_of(disk, name) != Ok(FramingKind::Record)
}

/// Scans enough of a journal to find its end. A quick update starts at the last commit.
fn scan_end<F: Framing>(disk: &Arc<dyn Disk>, name: &JournalName, request: &CopyRequest) -> Option<Report> {
    let target = Target::Journal(name.clone());
    let options = ScanOptions { verify: Verify::Tail, ..ScanOptions::default() };
    if !request.is_quick() {
        return Some(inspect_within::<F>(Arc::clone(disk), target, options, 1).ok()?.report);
    }
    let (listing, _) = list(&**disk, &target).ok()?;
    let mut files = SegmentReader::new(Arc::clone(disk), target);
    let start = StartPoint::find::<F>(&listing, Seq::LAST, None, |read| files.read(read));
    let mut step = Scan::<F>::start_at(listing, options, start);
    loop {
        match step {
            ScanStep::Read(read, scan) => step = scan.resume(files.peek(read)),
            ScanStep::Done(_, report) => return Some(*report),
        }
    }
}

/// The ends of some journals. An end is `None` if it could not be read.
pub(super) type OpaqueEnds = BTreeMap<JournalName, Option<Seq>>;

/// Returns the ends of the journals that neither times nor an order of reading keep consistent with all others.
pub(super) fn opaque_ends(disk: &Arc<dyn Disk>, names: &[JournalName], request: &CopyRequest) -> OpaqueEnds {
    let once = listed_once(disk);
    // Subscriptions are read first, and may be behind any journal.
    let is_ordered = |name: &JournalName| {
        name.as_str() == SUBSCRIPTIONS
            || names.iter().all(|other| other == name || partners(name).any(|it| it == *other))
    };
    let end = |name: &JournalName| {
        let report = scan_end::<RecordFraming>(&once, name, request);
        (name.clone(), report.map(|report| report.end))
    };
    names.iter().filter(|name| !is_ordered(name) && !has_events(&once, name)).map(end).collect()
}

/// Warns about the journals that may have changed since [`opaque_ends`] returned `before`.
pub(super) fn opaque_notes(
    disk: &Arc<dyn Disk>,
    names: &[JournalName],
    before: &OpaqueEnds,
    request: &CopyRequest,
) -> Vec<String> {
    let changed =
        opaque_ends(disk, names, request).into_iter().filter(|(name, end)| before.get(name) != Some(end));
    Vec::from_iter(changed.map(|(name, _)| format!(
        "the journal {name} was written during the backup, and its records have no times, so its copy can be ahead of the other journals or behind them; if they refer to each other, pause the writer and repeat the backup"
    )))
}

/// Returns `None` if no moment is proven. That includes damaged journals, which the caller's own scan reports.
pub(super) fn find(disk: &Arc<dyn Disk>, request: &CopyRequest) -> Option<Found> {
    let follow = |name: &JournalName, from| {
        Follower::on(Arc::clone(disk), Target::Journal(name.clone()), from, ReadUpTo::Written).ok().map(
            |mut follower| {
                follower.pass_losses();
                follower
            },
        )
    };
    let mut followers = BTreeMap::new();
    let (now, mut began) = (request.clocks, (request.clocks)());
    let once = listed_once(disk);
    for name in known_journals(&*once).ok()?.iter().filter(|name| has_events(&once, name)) {
        let report = scan_end::<EventFraming>(&once, name, request)?;
        // The follower notices a rollback of the events that it has read itself.
        let follower = followers.entry(name.clone()).or_insert(follow(name, report.proven_end)?);
        while follower.next_seq() < report.end {
            let ReadStep::Records(_) = follower.next_batch(Some(Duration::ZERO)).ok()? else { break };
        }
    }
    for _ in 0..3 + READINGS_MAX / followers.len().max(1) {
        let moment = Moment::new(began, now());
        for _ in (0..20).take_while(|_| !moment.has_come(now())).filter(|_| request.waits_for_writer) {
            std::thread::sleep(Duration::from_micros(200));
        }
        let listed = now();
        let names = known_journals(&**disk).ok()?;
        for name in &names {
            if let Entry::Vacant(new) = followers.entry(name.clone())
                && has_events(disk, name)
            {
                new.insert(follow(name, Seq::ZERO)?);
            }
        }
        let cuts = followers
            .values_mut()
            .map(|follower| read_on(follower, moment.time()))
            .collect::<Option<Vec<_>>>()?;
        if cuts.iter().all(|(_, reached)| *reached != Reached::Neither)
            && moment.is_proven(cuts.iter().map(|(cut, _)| cut), (listed, now()))
        {
            let ends = followers.keys().cloned().zip(cuts.iter().map(|(cut, _)| cut.end())).collect();
            return Some(Found { names, ends, followers });
        }
        // An unread event could have its time from before a step of the clock.
        if cuts.iter().all(|(_, reached)| *reached == Reached::End) {
            began = listed;
        }
    }
    None
}

/// The place at which a reading has stopped.
#[derive(PartialEq, Eq)]
enum Reached {
    End,
    Cut,
    Neither,
}

fn read_on(follower: &mut Follower<EventFraming>, time: Timestamp) -> Option<(Cut, Reached)> {
    let mut cut = Cut::new(time, follower.next_seq().max(EventFraming::FIRST_SEQ));
    for _ in 0..READS_MAX {
        match follower.next_batch(Some(Duration::ZERO)).ok()? {
            ReadStep::Records(batch) if batch.records().all(|event| cut.add(event.seq, event.timestamp)) => {}
            ReadStep::Records(_) => return Some((cut, Reached::Cut)),
            ReadStep::TimedOut => return Some((cut, Reached::End)),
            _ => break,
        }
    }
    Some((cut, Reached::Neither))
}

/// Returns the end of an indexed journal at a time.
pub(super) fn end_at(
    name: &JournalName,
    source: &Inspection<EventFraming>,
    time: Timestamp,
) -> Result<Seq, BackupError> {
    let (first, end) = (source.view.first(), source.view.written_end());
    let from = source
        .view
        .first_between(first, end, &(time..Timestamp::from_millis(i64::MAX)))
        .map_or(end, |it| it.start);
    let (mut reader, mut cut) = (source.reader(from, ReadUpTo::Written), Cut::new(time, from));
    let refusal = |why| BackupError::NoCut { why: format!("the journal {name} {why}") };
    while let ReadStep::Records(batch) =
        reader.next_batch().map_err(|error| refusal(format!("cannot be read: {error}")))?
        && batch.records().all(|event| cut.add(event.seq, event.timestamp))
    {}
    if cut.end() == first
        && first > EventFraming::FIRST_SEQ
        && source.report.latest.is_none_or(|latest| latest >= time)
    {
        return Err(refusal("has trimmed events, and none that is older; choose a later time".into()));
    }
    Ok(cut.end())
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::store::copy::backup::CopyKind;
    use crate::{Config, Directory, DiskFile, DiskLayer, EventDraft, EventJournal};

    /// Appends to both journals before one of its reads.
    struct Writing(Arc<dyn Disk>, [EventJournal; 2], Arc<AtomicUsize>);

    fn append(journals: &[EventJournal; 2]) {
        for journal in journals {
            journal.append_atomic(&[EventDraft::new("t", "/s", b"1"); 2]).unwrap();
        }
    }

    impl DiskLayer for Writing {
        fn below(&self) -> &dyn Disk {
            &*self.0
        }

        fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            if self.2.fetch_sub(1, Ordering::Relaxed) == 0 {
                append(&self.1);
            }
            self.0.read_at(file, offset, buffer)
        }
    }

    #[test]
    fn without_a_moment_the_earlier_backup_stays() {
        struct Restless(Arc<dyn Disk>, [EventJournal; 2]);
        impl DiskLayer for Restless {
            fn below(&self) -> &dyn Disk {
                &*self.0
            }
            fn list(&self) -> io::Result<Vec<crate::Entry>> {
                append(&self.1);
                self.0.list()
            }
        }
        let [live, backup] = [(); 2].map(|()| Directory::in_memory());
        let config = Config { preallocate_bytes: 0, ..Config::default() };
        let journals = ["a", "b"].map(|name| EventJournal::open_with(&live, name, config.clone()).unwrap().0);
        let (mut request, to) = (
            CopyRequest::new(CopyKind::Backup),
            crate::tools::Destination::on(Arc::clone(backup.disk()), "live"),
        );
        (request.clocks, request.waits_for_writer) = (Clocks::default, false);
        append(&journals);
        request.run(live.disk(), &to).unwrap();
        let earlier = backup.disk().list().unwrap();
        let refused =
            request.run(&(Arc::new(Restless(Arc::clone(live.disk()), journals)) as _), &to).unwrap_err();
        assert!(refused.to_string().contains("no common moment"), "{refused}");
        assert_eq!(backup.disk().list().unwrap(), earlier);
    }

    #[test]
    fn a_backup_names_a_journal_of_opaque_records_that_was_written_meanwhile() {
        struct Busy(Arc<dyn Disk>, crate::RecordJournal);
        impl DiskLayer for Busy {
            fn below(&self) -> &dyn Disk {
                &*self.0
            }
            fn list(&self) -> io::Result<Vec<crate::Entry>> {
                self.1.append(b"1").unwrap();
                self.0.list()
            }
        }
        let [live, backup] = [(); 2].map(|()| Directory::in_memory());
        let config = Config { preallocate_bytes: 0, ..Config::default() };
        let open = |name| crate::RecordJournal::open_with(&live, name, config.clone()).unwrap().0;
        let to = crate::tools::Destination::on(Arc::clone(backup.disk()), "live");
        let notes = |from: &Arc<dyn Disk>| CopyRequest::new(CopyKind::Backup).run(from, &to).unwrap().notes;
        let busy = Arc::new(Busy(Arc::clone(live.disk()), open("busy"))) as _;
        assert!(notes(&busy).is_empty(), "one journal is always at one moment");
        let _quiet = open("quiet");
        assert!(notes(live.disk()).is_empty());
        assert!(matches!(&notes(&busy)[..], [note] if note.contains("busy was written during the backup")));
    }

    #[test]
    fn a_restore_up_to_an_event_names_the_journal_that_stays_ahead() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path().join("live")).unwrap();
        let journals = ["event-journal", "positions"]
            .map(|name| EventJournal::open_with(&directory, name, Config::default()).unwrap().0);
        (0..2).for_each(|_| append(&journals));
        drop((journals, directory));
        let restore = CopyRequest::new(CopyKind::Restore(Some(Seq::new(3))));
        let outcome = restore.run_between(&root.path().join("live"), &root.path().join("copy"), &|disk| disk);
        let notes = outcome.unwrap().notes;
        assert!(matches!(&notes[..], [note] if note.contains("positions is restored whole")), "{notes:?}");
    }

    #[test]
    #[cfg_attr(strandline_wine, ignore = "Wine does not let a first batch replace a segment during a read")]
    fn a_backup_has_two_journals_as_they_were_at_one_moment() {
        for reads in 0..40 {
            let root = tempfile::tempdir().unwrap();
            let (live, copy) = (root.path().join("live"), root.path().join("copy"));
            let directory = Directory::open(&live).unwrap();
            let config = Config { preallocate_bytes: 0, ..Config::default() };
            let journals =
                ["a", "b"].map(|name| EventJournal::open_with(&directory, name, config.clone()).unwrap().0);
            // The first backup begins with empty journals.
            for _ in 0..2 {
                let (left, before) = (Arc::new(AtomicUsize::new(reads)), journals[0].durable_end());
                let layer =
                    |disk| Arc::new(Writing(disk, journals.clone(), Arc::clone(&left))) as Arc<dyn Disk>;
                let outcome = CopyRequest::new(CopyKind::Backup).run_between(&live, &copy, &layer).unwrap();
                let [a, b] = [0, 1].map(|index| outcome.journals[index].report.end);
                assert!(
                    a == b && a >= before && outcome.notes.is_empty(),
                    "after {reads} reads: {outcome:?}"
                );
                append(&journals);
            }
        }
    }
}
