//! Tests of the state that the waiters of one commit share. It contains the outcome of the commit. It can
//! also offer the lead to one waiter, which then writes and syncs for all threads. The state is so small that
//! every interleaving is tested.

use std::sync::Arc;
use std::task::{Wake, Waker};

use shuttle::scheduler::DfsScheduler;
use shuttle::sync::atomic::{AtomicUsize, Ordering};

use strandline_core::base::Shortage;

use super::run;
use crate::Poisoned;
use crate::journal::commit::{Outcome, SharedOutcome, Woken};
use crate::threads::fork::Process;

/// Runs the scenario in every interleaving. Spurious wake-ups are not varied: they occur at the same places
/// in each run.
fn exhaust(name: &str, scenario: fn()) {
    let interleavings = run(DfsScheduler::new(None, true), scenario);
    println!("{name}: all {interleavings} interleavings");
}

#[test]
fn an_offered_lead_is_taken_by_exactly_one_thread() {
    exhaust("an offered lead", || {
        let (commit, leads) = (SharedOutcome::new(), Arc::new(AtomicUsize::new(0)));
        let waiters = [(); 2].map(|()| {
            let (commit, leads) = (Arc::clone(&commit), Arc::clone(&leads));
            commit.add_waiter();
            shuttle::thread::spawn(move || match commit.park() {
                Woken::Settled(outcome) => assert_eq!(outcome, Outcome::Acknowledged),
                Woken::Lead => {
                    leads.fetch_add(1, Ordering::SeqCst);
                    commit.settle(Outcome::Acknowledged);
                    commit.announce();
                }
            })
        });
        commit.offer_lead();
        for waiter in waiters {
            waiter.join().unwrap();
        }
        assert_eq!(leads.load(Ordering::SeqCst), 1);
    });
}

/// If a lead is offered while the journal is being poisoned, a waiting thread must still take it, because no
/// other thread can lead until then.
#[test]
fn a_lead_is_taken_even_if_the_journal_is_poisoned() {
    exhaust("a lead and a poisoned journal", || {
        let (commit, leads) = (SharedOutcome::new(), Arc::new(AtomicUsize::new(0)));
        commit.add_waiter();
        let waiter = {
            let (commit, leads) = (Arc::clone(&commit), Arc::clone(&leads));
            shuttle::thread::spawn(move || {
                while let Woken::Lead = commit.park() {
                    leads.fetch_add(1, Ordering::SeqCst);
                }
            })
        };
        let poisoner = {
            let commit = Arc::clone(&commit);
            shuttle::thread::spawn(move || {
                commit.settle(Outcome::Poisoned(Poisoned::Panicked));
                commit.announce();
            })
        };
        commit.offer_lead();
        poisoner.join().unwrap();
        waiter.join().unwrap();
        commit.settle(Outcome::Acknowledged);
        // If the thread ended before the lead was offered, no thread has taken the lead yet.
        let left = matches!(commit.park(), Woken::Lead);
        assert_eq!(leads.load(Ordering::SeqCst) + usize::from(left), 1);
        assert_eq!(commit.outcome(), Some(Outcome::Poisoned(Poisoned::Panicked)), "the first outcome stays");
    });
}

struct CountingWaker(AtomicUsize);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn a_task_that_registers_while_a_commit_ends_gets_its_outcome() {
    exhaust("a task", || {
        let commit = SharedOutcome::new();
        let counts = Arc::new(CountingWaker(AtomicUsize::new(0)));
        let finisher = {
            let commit = Arc::clone(&commit);
            shuttle::thread::spawn(move || {
                commit.settle(Outcome::RolledBack(Shortage::Space));
                commit.announce().into_iter().for_each(Waker::wake);
            })
        };
        let waker = Waker::from(Arc::clone(&counts));
        let seen = commit.register(&Process::current(), &waker);
        let again = commit.register(&Process::current(), &waker);
        finisher.join().unwrap();
        let woken = counts.0.load(Ordering::SeqCst);
        assert!(again.is_some() || woken == 1, "{seen:?} {again:?}, woken {woken} times");
        assert!(seen.is_none() || woken == 0);
    });
}
