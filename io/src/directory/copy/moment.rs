//! Finds the ends that several journals of events had at one moment, while their writer continues.
//!
//! A backup that just copied one journal after the other could have an effect without its cause:
//!
//! 1. The backup reads the journal `orders`.
//! 2. The program appends an order, and then its invoice to the journal `invoices`.
//! 3. The backup reads `invoices`. The copy has the invoice, but not the order.
//!
//! No order of reading helps, because journals can refer to each other in any direction. So [`find`] cuts all
//! journals at the same time, by the timestamps of their events:
//!
//! 1. It puts a [`Follower`] at the end of each journal. The copy will have all events up to there.
//! 2. It chooses the next millisecond as the moment, and waits for it.
//! 3. It lists the journals again, and reads each one up to its first event of that millisecond or later. The
//!    copy ends before that event. The causes of all earlier events were written before this step began, so
//!    none of them is missed.
//! 4. The core's [`Moment`] decides whether these ends can be trusted. They can if step 3 found no new event, or
//!    if the clock was not set back and the times of the new events fit it. If not, another round begins at step 2.
//!
//! The caller then scans the journals, and finally checks that the moment [still holds](CommonMoment::still_holds).

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

use strandline_core::base::Verify;
use strandline_core::directory::copy::{Clocks, Cut, Moment};
use strandline_core::storage::{FramingKind, ScanOptions, StartPoint};
use strandline_core::{EventFraming, Framing, JournalName, ReadUpTo, Report, Scan, Seq, Timestamp};

use crate::directory::copy::backup::CopyRequest;
use crate::directory::files::listing::listed_once;
use crate::directory::inspect::follower::Follower;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::survey::{kind_of, known_journals};
use crate::directory::inspect::{inspect_within, list};
use crate::disk::Disk;

/// The number of rounds that a search may take, however many journals there are.
const BASE_ROUNDS: usize = 3;
/// The number of further rounds. It is divided by the number of journals, because each round reads them all.
const SHARED_ROUNDS: usize = 1_000;
/// The most batches that one round reads from one journal.
const BATCHES_MAX: usize = 64;
/// The wait for the moment ends after this many checks, in case the clock stands still or was set back.
const CLOCK_CHECKS_MAX: usize = 20;
const CLOCK_PAUSE: Duration = Duration::from_micros(200);
/// The timeout with which a follower returns only the events that are already written.
const NO_WAIT: Option<Duration> = Some(Duration::ZERO);

/// The exclusive end of each journal that is cut.
pub(super) type Ends = BTreeMap<JournalName, Seq>;

type Followers = BTreeMap<JournalName, Follower<EventFraming>>;

/// The journals of a directory at one moment. It includes all events that were written before the search.
pub(super) struct CommonMoment {
    /// All journals, including those of opaque records.
    pub(super) names: Vec<JournalName>,
    /// The end of each journal of events.
    pub(super) ends: Ends,
    followers: Followers,
}

impl CommonMoment {
    /// Whether the journals still have the events that the search has read. This detects the following race:
    ///
    /// 1. The search reads an event that is written, but not durable.
    /// 2. The disk is full, so the writer rolls the event back. A later event gets the same number.
    /// 3. The caller's scan reads that later event, which does not belong to the moment.
    ///
    /// A follower fails if an event that it has returned was replaced.
    pub(super) fn still_holds(&mut self) -> bool {
        self.followers.values_mut().all(|follower| follower.next_batch(NO_WAIT).is_ok())
    }
}

/// Searches for a common moment. Returns `None` if no round proves one, or if a journal cannot be read. In the
/// second case, the caller's own scan reports the cause.
pub(super) fn find(disk: &Arc<dyn Disk>, request: &CopyRequest) -> Option<CommonMoment> {
    let now = request.clocks;
    // All unread events were written after this time, so the clock must not have been set back since.
    let mut unread_since = now();
    let mut followers = follow_from_ends(disk, request)?;

    let rounds = BASE_ROUNDS + SHARED_ROUNDS / followers.len().max(1);
    for _ in 0..rounds {
        let moment = Moment::new(unread_since, now());
        wait_for(&moment, request);

        let listed_at = now();
        let names = known_journals(&**disk).ok()?;
        follow_new_journals(disk, &names, &mut followers)?;
        let mut readings = Vec::new();
        for follower in followers.values_mut() {
            readings.push(read_up_to(follower, moment.time())?);
        }

        let has_all_cuts = readings.iter().all(|reading| reading.reached != Reached::Neither);
        let cuts = readings.iter().map(|reading| &reading.cut);
        if has_all_cuts && moment.is_proven(cuts.clone(), (listed_at, now())) {
            let ends = followers.keys().cloned().zip(cuts.map(Cut::end)).collect();
            return Some(CommonMoment { names, ends, followers });
        }

        // The next round may ignore an earlier step of the clock only if no event from before it is unread.
        if readings.iter().all(|reading| reading.reached == Reached::EndOfJournal) {
            unread_since = listed_at;
        }
    }
    None
}

/// Returns a file follower at the end of each journal of events.
fn follow_from_ends(disk: &Arc<dyn Disk>, request: &CopyRequest) -> Option<Followers> {
    let listed = listed_once(disk);
    let mut followers = Followers::new();
    for name in known_journals(&*listed).ok()? {
        if !has_events(&listed, &name) {
            continue;
        }
        let report = scan_end::<EventFraming>(&listed, &name, request)?;

        // A follower notices the rollback of an event only if it has read that event. So it starts before the
        // events that are not proven durable.
        let mut follower = follow(disk, &name, report.proven_end)?;
        while follower.next_seq() < report.end {
            let step = follower.next_batch(NO_WAIT).ok()?;
            if !matches!(step, ReadStep::Records(_)) {
                break;
            }
        }
        followers.insert(name, follower);
    }
    Some(followers)
}

/// Adds a follower at the start of each journal of events that was created during the search.
fn follow_new_journals(disk: &Arc<dyn Disk>, names: &[JournalName], followers: &mut Followers) -> Option<()> {
    for name in names {
        if !followers.contains_key(name) && has_events(disk, name) {
            let follower = follow(disk, name, Seq::ZERO)?;
            followers.insert(name.clone(), follower);
        }
    }
    Some(())
}

fn follow(disk: &Arc<dyn Disk>, name: &JournalName, from: Seq) -> Option<Follower<EventFraming>> {
    let target = Target::Journal(name.clone());
    let mut follower = Follower::on(Arc::clone(disk), target, from, ReadUpTo::Written).ok()?;
    // The backup reports lost files after its scan.
    follower.pass_losses();
    Some(follower)
}

/// Waits briefly until the clock reaches the moment. If it does not, the core trusts no new event of this round.
fn wait_for(moment: &Moment, request: &CopyRequest) {
    for _ in 0..CLOCK_CHECKS_MAX {
        let now = (request.clocks)();
        if moment.has_come(now) {
            return;
        }
        if request.waits_for_writer {
            std::thread::sleep(CLOCK_PAUSE);
        }
    }
}

/// The result of one round for one journal.
struct JournalReading {
    /// The end of the events before the moment, and the times that were read.
    cut: Cut,
    reached: Reached,
}

/// The place at which a reading has stopped.
#[derive(PartialEq, Eq)]
enum Reached {
    /// The journal has no further event.
    EndOfJournal,
    /// An event is not before the moment. Unread events may follow it.
    LaterEvent,
    /// The reading has stopped too early to find the cut, for example at a trim or after [`BATCHES_MAX`].
    Neither,
}

/// Reads a journal up to its first event of this time or later. Returns `None` if the follower fails.
fn read_up_to(follower: &mut Follower<EventFraming>, time: Timestamp) -> Option<JournalReading> {
    let first_unread = follower.next_seq().max(EventFraming::FIRST_SEQ);
    let mut cut = Cut::new(time, first_unread);
    for _ in 0..BATCHES_MAX {
        let batch = match follower.next_batch(NO_WAIT).ok()? {
            ReadStep::Records(batch) => batch,
            ReadStep::TimedOut => return Some(JournalReading { cut, reached: Reached::EndOfJournal }),
            _ => break,
        };
        for event in batch.records() {
            let is_before_time = cut.add(event.seq, event.timestamp);
            if !is_before_time {
                return Some(JournalReading { cut, reached: Reached::LaterEvent });
            }
        }
    }
    Some(JournalReading { cut, reached: Reached::Neither })
}

/// Whether this is a journal of events, and not of opaque records. An unreadable journal counts as one of events.
pub(super) fn has_events(disk: &Arc<dyn Disk>, name: &JournalName) -> bool {
    kind_of(disk, name) != Ok(FramingKind::Record)
}

/// Scans enough of a journal to find its end. A quick update starts at the last commit.
pub(super) fn scan_end<F: Framing>(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    request: &CopyRequest,
) -> Option<Report> {
    let target = Target::Journal(name.clone());
    let options = ScanOptions { verify: Verify::Tail, ..ScanOptions::default() };
    if !request.is_quick() {
        let inspection = inspect_within::<F>(Arc::clone(disk), target, options, 1).ok()?;
        return Some(inspection.report);
    }

    let (listing, _) = list(&**disk, &target).ok()?;
    let mut files = SegmentReader::new(Arc::clone(disk), target);
    let start = StartPoint::find::<F>(&listing, Seq::LAST, None, |read| files.read(read));
    let (_, report) = files.run_scan(Scan::<F>::start_at(listing, options, start));
    Some(report)
}

/// Reads the clocks of this machine.
pub(super) fn clocks() -> Clocks {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    Clocks { monotonic: micros(ORIGIN.elapsed()), wall: UNIX_EPOCH.elapsed().map_or(0, micros) }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::directory::copy::backup::CopyKind;
    use crate::disk::{DiskFile, DiskLayer};
    use crate::{Config, Directory, EventDraft, EventJournal};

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
            fn list(&self) -> io::Result<Vec<crate::disk::Entry>> {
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
            fn list(&self) -> io::Result<Vec<crate::disk::Entry>> {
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
