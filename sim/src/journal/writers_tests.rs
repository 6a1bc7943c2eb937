//! Eight writers read accounts and append with conditions, between any two effects of the journal.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use rand::RngExt;
use strandline_core::base::{EffectId, SyncPolicy};
use strandline_core::bus::{EventQuery, Found};
use strandline_core::storage::{Condition, ConditionError, EventDraft, Filter, Unmet};
use strandline_core::{Completion, Config, Effect, EventFraming, Output, Seq, Timestamp};

use super::driven::Driven;
use super::workload::{Stream, rng};
use crate::disk::{DiskState, SimDisk, Survivors};

const WRITERS: usize = 8;

fn open(disk: &SimDisk, seed: u64) -> Driven<EventFraming> {
    let config = Config {
        sync: [SyncPolicy::Always, SyncPolicy::Never][usize::from(seed % 3 == 2)],
        segment_bytes: 1_024,
        preallocate_bytes: 256,
        commit_bytes_max: 300,
        index_events: true,
        ..Config::new(seed + 1, Timestamp::default())
    };
    Driven::open(disk, "ledger", config).unwrap()
}

/// Returns the number of durable events of an account. Each must state how many came before it.
fn version(journal: &Driven<EventFraming>, account: &str) -> u64 {
    let (query, mut count) =
        (EventQuery { filter: Filter::all().source(account), ..EventQuery::default() }, 0);
    let each = |found: Found<'_>| {
        let Found::Event(event) = found else { panic!("{found:?}") };
        assert_eq!(event.payload, u64::to_le_bytes(count), "event {} was appended on stale state", event.seq);
        count += 1;
        ControlFlow::Continue(())
    };
    journal.query(query, each).unwrap();
    assert_eq!(count % 2, 0, "each batch has two events");
    count
}

/// Performs the oldest outstanding effect, and takes the next ones. They stay outstanding while the writers act.
fn advance(driven: &mut Driven<EventFraming>, outstanding: &mut VecDeque<(EffectId, Effect)>) {
    if let Some((id, effect)) = outstanding.pop_front() {
        driven.journal.handle_completion(Completion { id, result: driven.performer.perform(&effect) });
    }
    while let Some(output) = driven.journal.poll_output() {
        if let Output::Effect { id, effect } = output {
            outstanding.push_back((id, effect));
        }
    }
}

/// Returns the number of stored batches and of conflicts.
fn run(seed: u64, accounts: usize) -> (u64, u64) {
    let (rng, mut disk) = (&mut rng(seed, Stream::Order), SimDisk::from_state(DiskState::new(64)));
    let (mut journal, mut outstanding) = (open(&disk, seed), VecDeque::new());
    let (mut loaded, mut conflicts) = ([None::<(u64, Seq)>; WRITERS], 0);
    let account = |writer: usize| format!("/accounts/{}", writer % accounts);
    for _ in 0..600 {
        match rng.random_range(0..100u32) {
            0 => {
                let mut state = disk.state().power_loss(Survivors::Random(seed));
                state.lift_limit();
                disk = disk.restarted(state);
                outstanding.clear();
                (journal, loaded) = (open(&disk, seed), [None; WRITERS]);
            }
            1..4 => disk.set_capacity(Some(disk.state().allocated_bytes() + 100)),
            4..8 => disk.set_capacity(None),
            8..12 => journal.journal.request_sync(),
            12..50 => advance(&mut journal, &mut outstanding),
            turn => {
                let writer = turn as usize % WRITERS;
                let (account, view) = (account(writer), journal.journal.view());
                let Some((version, seen)) = loaded[writer].take() else {
                    // Like a real writer, it waits for its last append if the account is its own.
                    let waits = accounts == WRITERS && view.durable_end() < journal.journal.next_seq();
                    loaded[writer] =
                        (!waits).then(|| (version(&journal, &account), view.durable_end().previous()));
                    continue;
                };
                let payloads = [version, version + 1].map(u64::to_le_bytes);
                let drafts = payloads.each_ref().map(|payload| EventDraft::new("changed", &account, payload));
                let unchanged = Condition::unchanged(Filter::all().source(&account), seen);
                match journal.journal.append_if(Timestamp::default(), &unchanged, drafts.into_iter()) {
                    Ok(_) => {}
                    Err(ConditionError::Pending { .. } | ConditionError::Unmet(Unmet::Conflict { .. })) => {
                        conflicts += 1;
                    }
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
        }
    }
    disk.set_capacity(None);
    while !outstanding.is_empty() {
        advance(&mut journal, &mut outstanding);
    }
    journal.close().unwrap();
    ((0..accounts).map(|writer| version(&journal, &account(writer)) / 2).sum(), conflicts)
}

#[test]
fn eight_writers_on_one_account_never_append_on_stale_state() {
    for seed in 0..100 {
        let (stored, conflicts) = run(seed, 1);
        assert!(stored > 5 && conflicts > 20, "seed {seed}: {stored} batches, {conflicts} conflicts");
    }
}

#[test]
fn eight_writers_on_eight_accounts_never_conflict() {
    for seed in 0..40 {
        let (stored, conflicts) = run(seed, WRITERS);
        assert!(stored > 5 && conflicts == 0, "seed {seed}: {stored} batches, {conflicts} conflicts");
    }
}
