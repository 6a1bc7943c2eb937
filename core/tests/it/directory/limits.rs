//! The limits of a bus, and the share of each of its files.

use strandline_core::base::{RecoveryPolicy, Verify};
use strandline_core::bus::{BusConfig, Retention, SizeRules};
use strandline_core::directory::{Accepts, Budget, BusRefusal, LimitsFrom, check_bus, keeps_all};
use strandline_core::storage::manifest::{BusLimits, Manifest};
use strandline_core::storage::{EventDraft, OwnedDraft};
use strandline_core::{Config, EventFraming, Journal, RecordFraming, Seq};

use super::notation::{Words, surveys};
use crate::disk::{Disk, at, drain, open, scan_all, small};
use crate::store::Store;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const HOUR: u64 = 3_600_000;

fn config([compact_above, bytes_max, age, replay_events_max]: [u64; 4]) -> BusConfig {
    let retention = Retention { compact_above, bytes_max, age_ms_max: Some(age) };
    BusConfig { retention, replay_events_max, ..BusConfig::default() }
}

fn budget(bytes_max: u64) -> Option<Budget> {
    Budget::new(config([0, bytes_max, 0, 0]), SizeRules::default())
}

fn events(count: usize) -> Box<Journal<EventFraming>> {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { index_events: true, ..small(2) }).unwrap();
    for _ in 0..count {
        journal.append(at(0), EventDraft::new("t", "s", &[1; 1_000])).unwrap();
    }
    drain(&mut journal, &mut disk);
    journal
}

#[test]
fn the_shares_of_all_files_add_up_to_the_size_limit() {
    assert_eq!(budget(MIB - 1), None);
    for (limit, event_segment, record_segment, subscriptions, side_files_above) in [
        (MIB, 64 * KIB, 16 * KIB, 32 * KIB, u64::MAX),
        (25 * MIB, 512 * KIB, 128 * KIB, 512 * KIB, u64::MAX),
        (50 * MIB, MIB, 256 * KIB, 512 * KIB, u64::MAX),
        (100 * MIB, 2 * MIB, 256 * KIB, 512 * KIB, 64 * KIB),
        (u64::MAX, 64 * MIB, 256 * KIB, 512 * KIB, 64 * KIB),
    ] {
        let (budget, given) = (budget(limit).unwrap(), Config::default());
        let (events, records) = (budget.events_config(&given), budget.records_config(&given));
        assert_eq!([events.segment_bytes, events.preallocate_bytes], [event_segment; 2]);
        assert_eq!([records.segment_bytes, records.preallocate_bytes], [record_segment; 2]);
        assert_eq!(budget.config.subscriptions_bytes_max as u64, subscriptions);
        assert_eq!(budget.side_files_above, side_files_above);
        assert_eq!(
            events.segments_bytes_max + 2 * event_segment + 3 * record_segment + 2 * subscriptions,
            limit
        );
        let usage = budget.occupied(1, 2);
        assert_eq!(
            [usage.others, usage.wanted, usage.segment, usage.segments_max],
            [1, 2, event_segment, events.segments_bytes_max]
        );
    }
}

#[test]
fn two_of_the_longest_events_and_a_spare_segment_fill_a_small_bus() {
    let events = budget(MIB).unwrap().events_config(&Config::default());
    assert_eq!(
        2 * (events.payload_bytes_max as u64 + 4 * KIB) + events.segment_bytes,
        events.segments_bytes_max
    );
}

#[test]
fn the_journals_of_a_bus_take_only_the_settings_that_suit_them() {
    let given =
        Config { first_seq: Some(Seq::ZERO), block_bytes: 16, recovery: RecoveryPolicy::Strict, ..small(1) };
    let budget = budget(MIB).unwrap();
    let (events, records) = (budget.events_config(&given), budget.records_config(&given));
    assert_eq!(
        (events.first_seq, events.waits_for_room, events.index_events),
        (Some(Seq::new(1)), true, true)
    );
    assert_eq!((records.first_seq, records.version, records.tail_bytes_max), (Some(Seq::ZERO), 2, 0));
    assert_eq!((records.block_bytes, records.recovery), (16, RecoveryPolicy::Strict));
    assert_ne!(records.salt_seed, events.salt_seed);
}

#[test]
fn a_default_replaces_a_stored_limit_only_if_it_retains_more() {
    let default = [40 * MIB, 50 * MIB, HOUR, 1_000];
    let (low, high) = (default.map(|it| it - 1), default.map(|it| it + 1));
    let limits = |numbers| BusLimits::of(&config(numbers));
    for (from, given, may_drop, stored, in_effect, then_stored) in [
        (LimitsFrom::Settings, default, false, low, default, default),
        (LimitsFrom::Settings, default, false, [40 * MIB, 45 * MIB, 1, 1], default, default),
        (LimitsFrom::Settings, default, false, [MIB, 50 * MIB, 1, 1], default, default),
        (LimitsFrom::Settings, default, false, high, high, high),
        (LimitsFrom::Settings, default, true, high, default, default),
        (LimitsFrom::Settings, low, false, high, low, low),
        (LimitsFrom::Given(limits(default)), low, false, high, default, default),
        (LimitsFrom::Given(BusLimits::default()), low, false, high, high, high),
        (LimitsFrom::Maintenance, low, true, high, low, high),
    ] {
        let mut manifests = [Manifest::default(), Manifest::default()];
        manifests[1].limits = limits(stored);
        let (found, intent) = from.resolve(&config(given), may_drop, &manifests);
        assert_eq!((found.apply(config(given)), intent.limits), (config(in_effect), limits(then_stored)));
        assert_eq!(intent.accepts == Accepts::Lasting, matches!(from, LimitsFrom::Maintenance));
    }
    for stored in [BusLimits::default(), limits(default)] {
        assert_eq!(BusLimits::chosen(&BusConfig::default(), stored, false), stored);
    }
}

#[test]
fn a_server_keeps_and_replays_everything_unless_a_limit_is_given_or_stored() {
    let with = |size: Option<u64>, age_ms_max, replay_events_max| {
        let mut limits = BusLimits::default();
        limits.size = size.map(|bytes| (bytes, bytes));
        limits.age_ms_max = age_ms_max;
        limits.replay_events_max = replay_events_max;
        limits
    };
    for (limits, bytes_max, replay_events_max) in [
        (with(None, None, None), u64::MAX, u64::MAX),
        (with(None, Some(None), None), u64::MAX, u64::MAX),
        (with(None, None, Some(1_000)), u64::MAX, 1_000),
        (with(Some(u64::MAX), Some(Some(HOUR)), None), u64::MAX, u64::MAX),
        (with(Some(MIB), None, None), MIB, 1_000),
        (with(None, Some(Some(HOUR)), None), u64::MAX, u64::MAX),
    ] {
        for (given, stored) in [(limits, BusLimits::default()), (BusLimits::default(), limits)] {
            let mut manifest = Manifest::default();
            manifest.limits = stored;
            let (found, _) = LimitsFrom::Server(given).resolve(&BusConfig::default(), false, &[manifest]);
            let config = found.apply(BusConfig::default());
            assert_eq!(
                (config.retention.bytes_max, config.replay_events_max),
                (bytes_max, replay_events_max)
            );
        }
    }
}

#[test]
fn permission_to_drop_does_not_make_the_default_limit_a_chosen_one() {
    let (_, intent) = LimitsFrom::Settings.resolve(&BusConfig::default(), true, &[]);
    assert_eq!(intent.limits, BusLimits::default());
}

#[test]
fn permission_to_drop_does_not_replace_the_stored_absence_of_a_limit() {
    let mut unlimited = config([u64::MAX; 4]);
    unlimited.retention.age_ms_max = None;
    let chosen = BusLimits::chosen(&BusConfig::default(), BusLimits::of(&unlimited), true);
    assert_eq!(chosen, BusLimits::default());
}

#[test]
fn a_compaction_drops_events_of_a_journal_with_tags_only_under_a_chosen_size() {
    let (plain, mut tagged) = (Store::new("a a"), Store::new("a"));
    tagged.journal.append(at(1), OwnedDraft::new("t", "a", "").tag("x").as_draft()).unwrap();
    tagged.run();
    let (none, chosen) = (BusLimits::default(), BusLimits::of(&BusConfig::default()));
    for (store, limits, to, is_allowed) in [
        (&tagged, none, 2, false),
        (&tagged, none.or_unlimited(), 2, false),
        (&tagged, chosen, 2, true),
        (&tagged, none, 1, true),
        (&plain, none, 2, true),
    ] {
        let checked = limits.check_compaction(store.view(), Seq::new(to));
        assert_eq!(checked.is_ok(), is_allowed, "{limits:?} {to}");
    }
}

#[test]
fn a_plain_journal_with_events_keeps_them_all_until_it_gets_a_size_limit() {
    let (none, given) = (BusLimits::default(), BusLimits::of(&BusConfig::default()));
    for (directory, count, limits, expected) in [
        ("event-journal; subscriptions new", 1, none, true),
        ("event-journal; subscriptions new", 0, none, false),
        ("event-journal; subscriptions new", 1, given, false),
        ("event-journal; subscriptions files=", 1, none, false),
        ("event-journal; subscriptions manifest=none", 1, none, false),
        ("event-journal manifest=none; subscriptions manifest=none", 1, none, true),
        ("event-journal has_subscriptions; subscriptions new", 1, none, false),
    ] {
        let surveys = surveys(directory);
        let found = keeps_all(events(count).view(), [&surveys[0], &surveys[1]], limits, false);
        assert_eq!(found.map(|it| it.size.unwrap()), expected.then_some((u64::MAX, u64::MAX)), "{directory}");
    }
}

#[test]
fn a_bus_that_would_drop_events_opens_only_with_permission() {
    let events = events(5);
    let bytes = events.view().bytes();
    // The files other than the segments of events get 50 bytes.
    let rules = SizeRules {
        bytes_min: 0,
        event_segment: (10, 10),
        record_segment: (10, 10),
        subscriptions_min: 0,
        event_overhead: 0,
    };
    for (bytes_max, refusal) in [(bytes, None), (bytes - 1, Some((bytes - 1, 2)))] {
        let config = BusConfig { subscriptions_bytes_max: 0, ..config([0, bytes_max, 0, 0]) };
        let (budget, survey) = (Budget::new(config, rules).unwrap(), Words("subscriptions").survey());
        let found = [false, true].map(|may_drop| check_bus(events.view(), &survey, &budget, may_drop).err());
        assert_eq!(
            found,
            [refusal.map(|(limit, to)| BusRefusal::WouldDrop { bytes, limit, to: Seq::new(to) }), None]
        );
    }
}

#[test]
fn emptied_subscriptions_are_refused_if_there_are_events() {
    let (emptied, budget) = (Words("subscriptions files=0 empty=0").survey(), budget(MIB).unwrap());
    let check = |events: &_| check_bus(events, &emptied, &budget, true);
    assert_eq!(check(events(1).view()), Err(BusRefusal::Emptied));
    assert_eq!(check(&scan_all(&Disk::default()).0), Ok(()));
}

#[test]
fn reopened_subscriptions_get_their_zeros_with_the_first_commit() {
    let config = budget(u64::MAX).unwrap().records_config(&small(2));
    let mut disk = Disk::default();
    for _ in 0..2 {
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
        journal.append(at(1), b"acknowledged").unwrap();
        drain(&mut journal, &mut disk);
        assert_eq!(disk.last_file().len() as u64, config.segment_bytes);
    }
}

#[test]
fn a_bus_verifies_what_its_caller_chooses() {
    for verify in [Verify::Quick, Verify::Tail, Verify::All] {
        let events = budget(MIB).unwrap().events_config(&Config { verify, ..small(2) });
        assert_eq!(events.verify, verify);
    }
}
