//! Trims that an operator requests. A size limit never drops the newest segment, unless a new event needs its
//! space.

use strandline_core::bus::{BusConfig, DiskUsage, Retention, SubscribeRequest, TrimLimits};
use strandline_core::{Config, Seq};

use super::harness::{Harness, Seen, wall};
use super::retention::{away, expired, first, tight};

#[test]
fn an_operator_can_drop_pinned_events() {
    let mut harness = Harness::new(tight());
    away(&mut harness, "context");
    harness.publish(20);
    harness.bus.trim_to(Seq::new(11), wall(harness.now), harness.events.view());
    harness.run();
    assert_eq!(first(&harness), 11);
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [expired(1, 20, 20), Seen::Awaiting(20)]);
}

/// The newest segment is larger than the size limit, because the limit was larger when the segment was
/// created.
#[test]
fn a_size_limit_drops_the_newest_segment_only_for_a_new_event() {
    let (config, bus) = tight();
    let large = Config { segment_bytes: 1 << 20, segments_bytes_max: u64::MAX, ..config.clone() };
    let unlimited = Retention { age_ms_max: None, compact_above: u64::MAX, bytes_max: u64::MAX };
    let mut harness = Harness::new((large, BusConfig { retention: unlimited, ..bus }));
    harness.publish(200);
    harness.config = (config, bus);
    let mut harness = harness.close_and_restart();
    harness.bus.allow_retention();
    harness.wait(1_000);
    let limits = TrimLimits { bytes_max: Some(2_048), age_ms_max: None };
    let usage = DiskUsage { others: 0, segment: 2_048, segments_max: 7 * 2_048, wanted: 0 };
    let plan = harness.bus.plan_trim(limits, wall(harness.now), harness.events.view(), usage);
    assert_eq!((first(&harness), plan.to, plan.events), (1, Seq::new(1), 0));

    harness.publish(1);
    assert_eq!(first(&harness), 201, "no other trim could make room");
    assert!(harness.bytes() <= 8 * 2_048, "{} bytes", harness.bytes());
}
