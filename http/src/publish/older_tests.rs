//! A bus that is large enough to keep the identities of its older events in files.

use std::fs;
use std::path::PathBuf;

use strandline::bus::{BusSettings, Retention};
use strandline::{Directory, Verify};

use super::*;

/// A segment has 1.2 MiB, or about 12 of these events.
const EVENTS: u8 = 40;

fn open(root: &TempDir, verify: Verify) -> EventBus {
    open_limited(root, verify, 60 << 20)
}

fn open_limited(root: &TempDir, verify: Verify, bytes_max: u64) -> EventBus {
    let retention = Retention { age_ms_max: None, compact_above: bytes_max, bytes_max };
    let mut settings = BusSettings::with_retention(retention);
    settings.events.verify = verify;
    EventBus::open_with(&Directory::open(root.path()).unwrap(), settings).unwrap().0
}

/// Reads the identities. Only the test renews them, because the task with the timer loses its reference.
async fn read_back(bus: &EventBus) -> Arc<Published> {
    Arc::new(Arc::into_inner(Published::read_back(bus).await.unwrap()).unwrap())
}

fn long_events(ids: Range<u8>) -> Vec<Incoming> {
    let data = "x".repeat(100_000);
    parsed(
        ids.map(|id| {
            format!(r#"{{"specversion":"1.0","id":"{id}","source":"/a","type":"t","data":"{data}"}}"#)
        }),
    )
}

/// Returns the number of each event, and whether it is new.
async fn publish(published: &Arc<Published>, bus: &EventBus, events: &[Incoming]) -> Vec<(u64, bool)> {
    let mut outcomes = Vec::new();
    for event in events.chunks(1) {
        let (mut sought, mut progress) = (Sought::new(event), Progress::new(published));
        loop {
            published.look_up(bus, &mut sought).await.unwrap();
            published.assume_duplicates(bus, &mut sought);
            let Some(blocked) = published.publish(bus, &drafts(event), &sought, &mut progress) else {
                break;
            };
            blocked.await;
        }
        let (seq, is_new) = progress.outcomes().await.next().unwrap().unwrap();
        outcomes.push((seq.get(), is_new));
    }
    outcomes
}

async fn filled(root: &TempDir) -> (Arc<Published>, EventBus) {
    let bus = open(root, Verify::All);
    let published = read_back(&bus).await;
    assert!(publish(&published, &bus, &long_events(0..EVENTS)).await.iter().all(|(_, is_new)| *is_new));
    (published, bus)
}

async fn assert_all_known(published: &Arc<Published>, bus: &EventBus) {
    let found = publish(published, bus, &events(&Vec::from_iter(0..EVENTS))).await;
    assert_eq!(found, Vec::from_iter((1..=u64::from(EVENTS)).map(|seq| (seq, false))));
}

fn files(root: &TempDir, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|it| it == suffix)).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn the_identities_of_sealed_segments_leave_the_memory_and_are_still_recognised() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    published.renew().await;
    assert_eq!((files(&root, "ids").len(), published.lock().recent.count()), (3, 4));
    assert_all_known(&published, &bus).await;
    let (batch, stored) = (events(&[10, 11, 12, 13]), Seq::new(11)..Seq::new(15));
    let mut sought = Sought::new(&batch);
    assert_eq!(published.stored(&bus, &mut sought).await, Ok(Some(stored.clone())));
    let repeated = published.publish_atomic(&bus, &drafts(&batch), &sought, None);
    assert!(
        matches!(repeated, Attempt::Done(Ok(StoredBatch { numbers: found, is_new: false })) if found == stored)
    );
}

#[tokio::test]
async fn a_request_looks_again_if_its_event_has_left_the_memory_meanwhile() {
    let (root, repeated) = (TempDir::new().unwrap(), events(&[1]));
    let bus = open(&root, Verify::All);
    let published = read_back(&bus).await;
    let (mut sought, mut progress) = (Sought::new(&repeated), Progress::new(&published));
    published.look_up(&bus, &mut sought).await.unwrap();
    publish(&published, &bus, &long_events(0..EVENTS)).await;
    published.renew().await;
    assert!(published.publish(&bus, &drafts(&repeated), &sought, &mut progress).is_some());
    assert!(matches!(published.publish_atomic(&bus, &drafts(&repeated), &sought, None), Attempt::Blocked(_)));
    assert_eq!(Backend::last(&bus).get(), u64::from(EVENTS));
}

#[tokio::test]
async fn an_event_is_recognised_exactly_as_long_as_it_is_retained() {
    let (root, looked_up) = (TempDir::new().unwrap(), events(&[14]));
    let (published, bus) = filled(&root).await;
    published.renew().await;
    let (mut sought, mut progress) = (Sought::new(&looked_up), Progress::new(&published));
    published.look_up(&bus, &mut sought).await.unwrap();
    bus.trim_to(Seq::new(16)).unwrap();
    published.publish(&bus, &drafts(&looked_up), &sought, &mut progress);
    assert_eq!(progress.outcomes().await.next().unwrap(), Ok((Seq::new(41), true)));
    assert_eq!(
        publish(&published, &bus, &events(&[0, 13, 14, 15])).await,
        [(42, true), (43, true), (41, false), (16, false)]
    );
    bus.close().unwrap();
    assert_eq!(files(&root, "ids").len(), 2, "a file leaves with its segment");
}

/// Returns the files of identities that this process has open. The path of a removed file ends in "
/// (deleted)".
#[cfg(target_os = "linux")]
fn open_identities(root: &TempDir) -> Vec<PathBuf> {
    let root = root.path().canonicalize().unwrap();
    let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
    let paths = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    paths.filter(|path| path.starts_with(&root) && path.to_string_lossy().contains(".ids")).collect()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_file_stays_open_from_its_first_lookup_until_its_removal_or_the_close() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    published.renew().await;
    let published = read_back(&bus).await;
    assert_eq!(open_identities(&root).len(), 0, "the start only reads the filters");
    assert_all_known(&published, &bus).await;
    assert_eq!(open_identities(&root).len(), 3);

    bus.trim_to(Seq::new(16)).unwrap();
    let start = std::time::Instant::now();
    while files(&root, "ids").len() > 2 {
        assert!(start.elapsed().as_secs() < 60, "the oldest segment is not removed");
        tokio::task::yield_now().await;
    }
    assert_eq!(open_identities(&root).len(), 2, "a removed file would keep its space");
    bus.close().unwrap();
    assert_eq!(open_identities(&root).len(), 0);
}

#[tokio::test]
async fn a_file_that_becomes_corrupt_while_it_is_open_is_replaced_once() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    published.renew().await;
    assert_all_known(&published, &bus).await;
    let path = &files(&root, "ids")[1];
    let sound = fs::read(path).unwrap();
    fs::write(path, vec![0; sound.len()]).unwrap();
    assert_all_known(&published, &bus).await;
    assert_eq!(fs::read(path).unwrap(), sound);

    // A lookup that still read the old file would now have to skip the events of this segment.
    let segment = &files(&root, "seg")[1];
    let zeros = vec![0; fs::read(segment).unwrap().len()];
    fs::write(segment, zeros).unwrap();
    assert_all_known(&published, &bus).await;
}

#[tokio::test]
async fn missing_corrupt_and_swapped_files_are_built_again() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    published.renew().await;
    drop((published, bus));
    drop(open(&root, Verify::All));
    for (suffix, verify) in
        [("ids", Verify::All), ("ids", Verify::Tail), ("index", Verify::All), ("index", Verify::Tail)]
    {
        let paths = files(&root, suffix);
        let mut corrupt = fs::read(&paths[2]).unwrap();
        *corrupt.iter_mut().nth_back(9).unwrap() ^= 1;
        let swapped = fs::read(&paths[0]).unwrap();
        fs::rename(&paths[0], &paths[1]).and_then(|()| fs::write(&paths[2], &corrupt)).unwrap();
        let bus = open(&root, verify);
        assert_all_known(&read_back(&bus).await, &bus).await;
        assert_eq!(files(&root, suffix), paths);
        assert!(fs::read(&paths[1]).unwrap() != swapped && fs::read(&paths[2]).unwrap() != corrupt);
    }
}

#[tokio::test]
async fn no_file_is_written_after_the_bus_is_closed() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    drop(published);
    let published = read_back(&bus).await;
    bus.close().unwrap();
    files(&root, "ids").iter().for_each(|path| fs::remove_file(path).unwrap());
    published.renew().await;
    assert_eq!(files(&root, "ids"), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_segment_that_is_absent_for_a_while_loses_no_identity_and_stops_no_publish() {
    let root = TempDir::new().unwrap();
    let (published, bus) = filled(&root).await;
    let (segment, away) = (files(&root, "seg").remove(1), root.path().join("away"));
    fs::rename(&segment, &away).unwrap();
    published.renew().await;
    assert_eq!((files(&root, "ids").len(), published.lock().recent.count()), (2, 12 + 4));
    assert_all_known(&published, &bus).await;
    assert_eq!(publish(&published, &bus, &events(&[99])).await, [(41, true)]);
    let repeated = events(&[14]);
    let mut sought = Sought::new(&repeated);
    published.look_up(&bus, &mut sought).await.unwrap();
    fs::rename(&away, &segment).unwrap();
    for _ in 0..60 {
        published.renew().await;
    }
    assert_eq!((files(&root, "ids").len(), published.lock().recent.count()), (3, 5));
    assert!(
        published.publish(&bus, &drafts(&repeated), &sought, &mut Progress::new(&published)).is_some(),
        "it must look again"
    );
    assert_all_known(&published, &bus).await;
}

#[tokio::test]
async fn each_limit_above_the_default_brings_side_files() {
    for (bytes_max, expected) in [(50 << 20, 0), (51 << 20, 3)] {
        let root = TempDir::new().unwrap();
        let bus = open_limited(&root, Verify::All, bytes_max);
        let published = read_back(&bus).await;
        publish(&published, &bus, &long_events(0..EVENTS)).await;
        published.renew().await;
        drop((published, bus));
        drop(open_limited(&root, Verify::All, bytes_max));
        assert_eq!([files(&root, "ids").len(), files(&root, "index").len()], [expected; 2]);
    }
}

#[tokio::test]
async fn a_start_reads_all_ids_so_that_no_request_reads_a_segment() {
    let root = TempDir::new().unwrap();
    drop(filled(&root).await);
    assert!(files(&root, "ids").is_empty());
    let bus = open(&root, Verify::All);
    let published = read_back(&bus).await;
    assert_eq!(files(&root, "ids").len(), 3);
    for segment in files(&root, "seg") {
        fs::write(segment, b"").unwrap();
    }
    assert_all_known(&published, &bus).await;
}

#[tokio::test]
async fn a_cancelled_start_reads_no_more_ids() {
    let root = TempDir::new().unwrap();
    let (_, bus) = filled(&root).await;
    let (identities, journal) = bus.identities(event_identity);
    identities.load(&*journal, || false);
    assert!(files(&root, "ids").is_empty());
    identities.load(&*journal, || true);
    assert!(!identities.has_unread());
}

#[tokio::test]
async fn events_of_other_writers_are_recognised_in_memory_in_segments_and_in_files() {
    for (bytes_max, is_renewed) in [(50 << 20, false), (60 << 20, false), (60 << 20, true)] {
        let root = TempDir::new().unwrap();
        let bus = open_limited(&root, Verify::All, bytes_max);
        let published = read_back(&bus).await;
        for event in long_events(0..EVENTS) {
            bus.publish(event.draft.as_draft()).unwrap();
        }
        if is_renewed {
            published.renew().await;
        }
        assert_all_known(&published, &bus).await;
        assert_eq!(published.lock().recent.count(), if is_renewed { 4 } else { 40 });
    }
}

#[tokio::test]
async fn a_corrupt_event_of_another_writer_stops_no_publish_and_hides_no_other_event() {
    let root = TempDir::new().unwrap();
    let bus = open(&root, Verify::All);
    let published = read_back(&bus).await;
    for event in long_events(0..EVENTS) {
        bus.publish(event.draft.as_draft()).unwrap();
    }
    let segment = files(&root, "seg").remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[150_000] ^= 1;
    fs::write(segment, bytes).unwrap();
    assert_eq!(publish(&published, &bus, &events(&[0, 1, 2])).await, [(1, false), (41, true), (3, false)]);
}

#[tokio::test]
async fn a_node_reads_the_newest_segment_only_for_its_first_lookup() {
    let root = TempDir::new().unwrap();
    let (_, bus) = filled(&root).await;
    let older = OlderIds::of_node(&bus);
    assert_eq!(files(&root, "ids").len(), 3);
    older.renew().await;
    assert!(older.current().has_unread());

    let newest = identity("/a", "39");
    assert_eq!(older.find_all(vec![newest]).await, Ok(vec![(newest, Seq::new(40))]));
    assert!(!older.current().has_unread());
}

#[tokio::test]
async fn a_node_doubts_new_ids_only_while_it_retains_an_unreadable_event() {
    let root = TempDir::new().unwrap();
    let (_, bus) = filled(&root).await;
    let segment = files(&root, "seg").remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[150_000] ^= 1;
    fs::write(segment, bytes).unwrap();

    let older = OlderIds::of_node(&bus);
    for (first, is_doubted) in [(2, true), (3, false)] {
        bus.trim_to(Seq::new(first)).unwrap();
        assert_eq!(older.find_all(vec![identity("/a", "new")]).await.is_err(), is_doubted);
    }
}
