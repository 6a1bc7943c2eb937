//! The health of a node, and the cluster of its directory.

use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, AppendFailure, Checked, ClusterAddress, Condition, Health, LogState, LogUnavailable,
    Membership, Monitor, Role, Status,
};

fn status(node: &str, position: u64, end: u64) -> Status {
    Status {
        node: node.into(),
        instance: 1,
        epoch: 0,
        role: Role::Peer,
        position: position.into(),
        journal_end: end.into(),
        checked: Checked::default(),
    }
}

/// A node that has read 5 records with 8 events, and what it observes each second.
struct Observed {
    own: Status,
    activity: Activity,
    state: Option<LogState>,
    appended: Option<Result<(), AppendFailure>>,
    other: Status,
}

fn observe(monitor: &mut Monitor, seconds: std::ops::Range<u64>, change: fn(&mut Observed)) -> Health {
    let activity = Activity { read_end: 9.into(), is_joined: true, appends: true, full: None };
    let mut it = Observed {
        own: status("a", 5, 9),
        activity,
        state: Some(LogState::new(5.into())),
        appended: Some(Ok(())),
        other: status("b", 5, 9),
    };
    change(&mut it);
    let mut health = None;
    for now in seconds.map(|second| Monotonic::from_millis(second * 1_000)) {
        monitor.handle_state(now, it.state.clone().ok_or_else(|| LogUnavailable::new(&"down")));
        it.appended.iter().for_each(|outcome| monitor.handle_appended(now, outcome));
        monitor.handle_status(now, &it.other);
        health = Some(monitor.assess(now, &it.own, &it.activity));
    }
    health.unwrap()
}

#[test]
fn each_trouble_has_its_condition_until_it_ends() {
    type Case = (fn(&mut Observed), bool, Condition);
    let cases: [Case; 10] = [
        (|it| (it.state, it.appended) = (None, None), true, Condition::LogUnavailable),
        (
            |it| it.appended = Some(Err(AppendFailure::Unknown("late".into()))),
            true,
            Condition::LogUnavailable,
        ),
        (|it| it.appended = Some(Err(AppendFailure::Refused("full".into()))), false, Condition::LogRefuses),
        (|it| it.state.as_mut().unwrap().refusal = Some("no sync".into()), false, Condition::LogRefuses),
        (|it| it.activity.full = Some("full".into()), false, Condition::DiskFull),
        (|it| it.activity.is_joined = false, false, Condition::CatchingUp),
        (|it| it.own.position = 4.into(), true, Condition::CatchingUp),
        (|it| it.own.journal_end = 8.into(), true, Condition::CatchingUp),
        (|it| it.activity.read_end = 8.into(), true, Condition::CatchingUp),
        (|it| it.own.role = Role::Follower, false, Condition::NoLeader),
    ];
    for (trouble, is_patient, condition) in cases {
        let mut monitor = Monitor::default();
        assert_eq!(observe(&mut monitor, 0..3, trouble).trouble().is_none(), is_patient, "{condition:?}");
        let health = observe(&mut monitor, 3..4, trouble);
        let message = health.encode_after(&status("a", 5, 9));
        assert_eq!((health.condition, Status::decode(&message)), (condition, Ok(status("a", 5, 9))));
        assert_eq!(observe(&mut monitor, 4..5, |_| {}).trouble(), None);
    }
}

#[test]
fn a_refused_append_shows_a_working_log_only_together_with_a_new_record() {
    let mut monitor = Monitor::default();
    observe(&mut monitor, 0..4, |it| it.appended = Some(Err(AppendFailure::Unknown("late".into()))));
    let health = observe(&mut monitor, 4..5, |it| it.appended = Some(Err(AppendFailure::NotNext)));
    assert_eq!(health.condition, Condition::LogUnavailable);
    let overtaken =
        |it: &mut Observed| (it.appended, it.own.position) = (Some(Err(AppendFailure::NotNext)), 6.into());
    assert_eq!(observe(&mut monitor, 5..6, overtaken).trouble(), None);
}

#[test]
fn a_follower_shares_the_trouble_of_its_leader_with_the_log() {
    let follows = |it: &mut Observed| (it.own.role, it.other.role) = (Role::Follower, Role::Leader);
    let leader = Status { role: Role::Leader, ..status("b", 5, 9) };
    let mut monitor = Monitor::default();
    for (reported, expected) in [
        (Condition::LogRefuses, Condition::LogRefuses),
        (Condition::DiskFull, Condition::Ready),
        (Condition::LogUnavailable, Condition::LogUnavailable),
    ] {
        monitor.handle_health(&leader, &Health::new(reported, "why"));
        let health = observe(&mut monitor, 0..1, follows);
        assert_eq!(health.condition, expected);
        assert!(health.trouble().is_none_or(|why| why == "at the leader `b`: why"));
    }
    let newer_leader = |it: &mut Observed| {
        (it.own.role, it.other) =
            (Role::Follower, Status { role: Role::Leader, epoch: 1, ..status("c", 5, 9) });
    };
    assert_eq!(observe(&mut monitor, 1..2, newer_leader).trouble(), None);
}

#[test]
fn the_bytes_of_a_membership_stay_the_same() {
    let mut address = ClusterAddress::default();
    (address.name, address.servers) = ("bus".into(), vec!["n1".into()]);
    let mut stored = Membership::new(address);
    stored.left_at = Some(5.into());

    let mut bytes = stored.encode().to_vec();
    assert_eq!(
        bytes[..bytes.len() - 4],
        *b"\x08\0\x0d\0\x87\x1c\0\0\x05\0\0\0\0\0\0\0\0\0\x01\0\x02\0n1\0\0\0\0\x03\0bus"
    );
    assert_eq!(Membership::decode(&bytes).as_ref(), Some(&stored));
    bytes[8] ^= 1;
    assert_eq!(Membership::decode(&bytes), None);
}

#[test]
fn an_address_may_be_another_one_if_they_share_the_name_and_a_server() {
    let address = |name: &str, servers: &[&str]| {
        let mut address = ClusterAddress::default();
        address.name = name.into();
        address.servers = servers.iter().map(ToString::to_string).collect();
        address
    };
    let others =
        [address("bus", &["n2", "n3"]), address("bus", &["m1"]), address("new", &["n1"]), address("", &[])];
    assert_eq!(others.map(|other| address("bus", &["n1", "n2"]).may_be(&other)), [true, false, false, false]);
    assert!(address("", &[]).may_be(&address("", &[])));
}

#[test]
fn a_lineage_follows_the_membership_that_earlier_releases_read() {
    let mut stored = Membership::new(ClusterAddress::default());
    let plain = stored.encode();
    let identity = "0000000000000001/0000000000000002/0000000000000003/node/0000000000000004";
    stored.lineage.identity = Some(identity.parse().unwrap());
    stored.lineage.restored_end = Some(5.into());

    let bytes = stored.encode();
    let fields = [1_u64, 2, 3, 4, 5].map(u64::to_le_bytes).concat();
    let expected = [&plain[..plain.len() - 4], b"\x28\0\x11\0\x87\x1c\0\0", &fields].concat();
    assert_eq!(bytes[..bytes.len() - 4], expected);
    assert_eq!(Membership::decode(&bytes), Some(stored));
}
