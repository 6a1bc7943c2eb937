//! A node that is cut off says so, and one that is only slow stays ready.

use crate::base::Monotonic;
use crate::cluster::{
    Activity, AppendFailure, Checked, Health, LogConnection, LogState, Monitor, Role, Status,
};

/// The progress of a log in which each record has one event.
#[derive(Clone, Copy, Default)]
struct Progress {
    read: u64,
    recorded: u64,
    recorded_elsewhere: u64,
}

fn assess(monitor: &mut Monitor, ms: u64, progress: Progress) -> Health {
    let now = Monotonic::from_millis(ms);
    let status = |node: &str, recorded: u64| Status {
        node: node.into(),
        instance: 1,
        epoch: 0,
        role: Role::Peer,
        position: progress.read.into(),
        journal_end: (recorded + 1).into(),
        checked: Checked::default(),
    };
    let read_end = (progress.read + 1).into();
    let activity = Activity { read_end, is_joined: true, appends: true, full: None };
    monitor.handle_state(now, Ok(LogState::new(progress.read.into())));
    monitor.handle_status(now, &status("b", progress.recorded_elsewhere));
    monitor.assess(now, &status("a", progress.recorded), &activity)
}

/// Returns the time of the first trouble within 20 seconds.
fn first_trouble(observe: impl Fn(&mut Monitor, u64) -> Progress) -> Option<u64> {
    let mut monitor = Monitor::default();
    (0..20_000).step_by(200).find(|&ms| {
        let progress = observe(&mut monitor, ms);
        assess(&mut monitor, ms, progress).trouble().is_some()
    })
}

#[test]
fn a_node_is_cut_off_while_its_connection_is_closed_or_has_been_silent_for_a_second() {
    let open = |received_bytes| LogConnection::Open { received_bytes };
    let mut monitor = Monitor::default();
    monitor.handle_echo();
    let mut was_cut_off = false;
    for (times, connection, is_cut_off) in [
        (0..1_000, open(1), false),
        (1_000..2_000, open(1), true),
        (2_000..2_200, open(2), false),
        // The node itself has not run meanwhile.
        (9_000..9_600, open(2), false),
        (9_600..9_800, LogConnection::Closed, true),
        (9_800..10_000, open(3), false),
        (10_000..15_000, LogConnection::Unknown, false),
    ] {
        for ms in times.step_by(100) {
            let has_changed = monitor.handle_connection(Monotonic::from_millis(ms), connection);
            let health = assess(&mut monitor, ms, Progress::default());
            assert_eq!(health.is_cut_off(), is_cut_off, "{ms}");
            assert_eq!(health.trouble().is_some(), is_cut_off, "{ms}");
            assert_eq!(has_changed, was_cut_off != is_cut_off, "{ms}");
            was_cut_off = is_cut_off;
        }
    }
}

#[test]
fn a_connection_without_an_echo_may_be_silent() {
    let trouble = first_trouble(|monitor, ms| {
        monitor.handle_connection(Monotonic::from_millis(ms), LogConnection::Open { received_bytes: 1 });
        Progress::default()
    });
    assert_eq!(trouble, None);
}

#[test]
fn a_slow_disk_is_trouble_only_if_it_stalls_or_another_node_is_faster() {
    let one_write_behind = first_trouble(|_, ms| {
        let writes = ms / 3_400;
        Progress { read: 8, recorded: writes.saturating_sub(1), recorded_elsewhere: writes }
    });
    assert_eq!(one_write_behind, None);

    let outrun = first_trouble(|_, ms| Progress { read: 8, recorded: ms / 3_400, recorded_elsewhere: 8 });
    assert_eq!(outrun, Some(3_000));

    let stalled = first_trouble(|_, _| Progress { read: 8, ..Progress::default() });
    assert_eq!(stalled, Some(10_000));
}

#[test]
fn appends_may_time_out_only_while_the_log_stores_their_records() {
    for (are_own_records, expected) in [(true, None), (false, Some(5_000))] {
        let trouble = first_trouble(|monitor, ms| {
            let timed_out = Err(AppendFailure::Unknown("late".into()));
            match ms % 3_000 {
                2_000 => monitor.handle_appended(Monotonic::from_millis(ms), &timed_out),
                0 if are_own_records => monitor.handle_late_record(),
                _ => {}
            }
            let read = ms / 3_000;
            Progress { read, recorded: read, recorded_elsewhere: read }
        });
        assert_eq!(trouble, expected);
    }
}
