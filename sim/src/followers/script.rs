//! Writes events and causes faults. Then it ends the faults, and checks that all names recover.

use std::rc::Rc;

use strandline_core::Seq;
use strandline_core::storage::OwnedDraft;
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{CLOSING_MS, LockId, Names, State};
use strandline_core::store::{Cause, Place};

use super::host::Process;
use super::log::{Author, notice_payload, seq_of};
use super::oracle::{Job, STRAY};
use super::programs::{self, WRONG_SERVER_MS, run_instance, trim_point};
use super::readers::check_invisibility;
use super::world::{Follower, PATIENCE_MS, TICK_MS, World};

/// Every fault, late append and call of a handler ends within this time.
const SETTLING_MS: u64 = 8 * PATIENCE_MS;
/// A name without faults passes its next match within this time. It allows for several takeovers at the longest patience.
const PROGRESS_MS: u64 = 100 * PATIENCE_MS;

struct Script {
    world: Rc<World>,
    processes: Vec<Rc<Process>>,
}

pub(super) async fn play(world: Rc<World>, steps: usize) {
    let followers = (0..world.scenario.names).flat_map(|follower| vec![follower; world.scenario.instances]);
    let processes = Vec::from_iter(followers.map(|follower| {
        let has_lock = world.scenario.place == Place::Directory && world.below(3) > 0;
        Rc::new(Process { follower, has_lock, ..Process::default() })
    }));
    for process in &processes {
        world.spawn(programs::supervise(world.clone(), process.clone()));
    }
    world.spawn(programs::keep_listing(world.clone()));
    let script = Script { world: world.clone(), processes };
    for _ in 0..steps {
        world.sleep(world.below(2 * PATIENCE_MS) >> world.below(7)).await;
        world.outlast(&world.frozen_until).await;
        script.step();
        check_invisibility(&world);
        world.notify();
    }

    world.say("the faults end");
    world.has_faults.set(false);
    for process in &script.processes {
        world.until(process.silent_until.get(), || process.silent_until.get() == 0).await;
    }
    world.sleep(SETTLING_MS).await;
    for index in 0..world.followers.len() {
        script.repair(index).await;
    }
    script.write();
    script.catch_up("W6").await;
    // A follower of all events must pass the checkpoints of its backlog, or reading them would delay the handover.
    script.write_for_all("/before-rest");
    script.catch_up("W6").await;
    script.rest().await;
    assert!(programs::list(&world, &mut Names::default()).await, "W13: the list fails without a fault");
    script.hand_over().await;
    script.catch_up("W6").await;
    script.replace_locking_holder().await;
    script.catch_up("W6").await;
    if world.below(16) == 0 {
        script.keep_wrong_server().await;
    }
    script.keep_failing().await;
}

impl Script {
    fn step(&self) {
        let world = &self.world;
        let index = world.index_below(world.followers.len());
        match world.below(100) {
            0..2 if world.scenario.delay_ms > 0 => self.write_stray(),
            0..38 => self.write(),
            38..41 => self.announce_erasure(),
            93..97 => self.announce_erasure(),
            41..58 => self.disturb_process(),
            58..60 => self.lose_lock(),
            60..64 => self.freeze(),
            64..66 => world.full_until.set(world.now() + world.below(3 * PATIENCE_MS)),
            66..73 => self.restore(),
            73 => self.import(),
            74 => self.trim(),
            75..81 => world.spawn(programs::compact(world.clone(), None)),
            81 => world.spawn(programs::retire(world.clone(), index)),
            82..85 => self.move_name(index),
            85..93 if world.log.borrow().problem(&world.followers[index].name).is_some() => {
                self.move_name(index);
            }
            _ => world.spawn(programs::wait_caught_up(world.clone(), index)),
        }
    }

    fn write(&self) {
        let world = &self.world;
        let len = world.pick(&[1, 1, 1, 1, 2, 3, 4, 10]);
        let usual_ms = world.pick(&[0, 0, 2, 40, PATIENCE_MS / 3]);
        let draft = |_| {
            let is_slow = world.below(100) < world.scenario.slow_events;
            let duration_ms = if is_slow { PATIENCE_MS + world.below(3 * PATIENCE_MS) } else { usual_ms };
            let job = Job { id: world.new_id(), duration_ms, results: world.pick(&[0, 0, 0, 1, 2]) };
            let draft = OwnedDraft::new(world.pick(&["a", "a", "b", "c"]), job.source(), "");
            if world.below(6) == 0 { draft.tag("rare") } else { draft }
        };
        world.store(Author::Writer, &Vec::from_iter((0..len).map(draft)), None);
    }

    fn write_stray(&self) {
        let world = &self.world;
        let draft = OwnedDraft::new(world.pick(&["a", "b"]), format!("{STRAY}{}", world.new_id()), "");
        world.store(Author::Writer, &[draft], None);
    }

    /// Writes a short batch that has a match of each query.
    fn write_for_all(&self, source: &str) {
        let drafts = ["a", "b"].map(|event_type| OwnedDraft::new(event_type, source, "").tag("rare"));
        self.world.store(Author::Writer, &drafts, None);
    }

    fn announce_erasure(&self) {
        let world = &self.world;
        // All notices have the same source, so a landmark tells them apart only by their times.
        if world.log.borrow().entries.last().is_some_and(|entry| entry.time == world.now()) {
            return;
        }
        let notice = OwnedDraft::new(NOTICE_TYPE, "strandline", notice_payload(self.event_to_erase()));
        world.store(Author::Writer, &[notice], None);
        world.count("erasures");
    }

    /// Prefers an event whose returned events are not stored yet.
    fn event_to_erase(&self) -> Seq {
        let world = &self.world;
        let log = world.log.borrow();
        let unstored = world.followers.iter().find_map(|follower| {
            (log.pending(follower)?..log.entries.len()).find(|index| {
                let entry = &log.entries[*index];
                let source = entry.draft.as_draft().source;
                let is_handled =
                    world.handled.borrow().contains(&(follower.name.clone(), entry.time, source.to_owned()));
                is_handled && !Job::of(source).returned(follower).is_empty()
            })
        });
        let pending = log.pending(&world.followers[0]).unwrap_or(0);
        seq_of(unstored.unwrap_or_else(|| pending + world.index_below(4)) + 1)
    }

    fn disturb_process(&self) {
        let world = &self.world;
        let any = &self.processes[world.index_below(self.processes.len())];
        let process = self.holder_of(any.follower).filter(|_| world.below(3) > 0).unwrap_or(any);
        let end = world.now() + world.below(4 * PATIENCE_MS);
        let usual = world.pick(&["crashes", "closes", "stalls", "partitions", "wrong servers"]);
        let fault = if world.below(12) == 0 { "silences" } else { usual };
        match fault {
            "crashes" => process.is_killed.set(true),
            "closes" => process.close(world.now()),
            "stalls" => process.stall(end),
            "wrong servers" => self.misroute(process, end),
            "silences" => self.silence(process),
            _ => process.cut_off_until.set(end),
        }
        world.say(format_args!("{fault}: {}", process.holder.borrow()));
        world.count(fault);
    }

    /// Kills the process that has locked the directory, with all its instances.
    fn lose_lock(&self) {
        let world = &self.world;
        for process in self.processes.iter().filter(|process| process.has_lock) {
            process.is_killed.set(true);
            world.count("lost locks");
        }
        world.lock.set(LockId::exclusive(world.new_id()));
        world.say(format_args!("the directory gets the lock {}", world.lock.get()));
    }

    fn misroute(&self, process: &Process, end: u64) {
        let cause = self.world.pick(&[Cause::Foreign, Cause::Untrusted]);
        process.wrong_server.set(Some((cause, end)));
    }

    /// Lets the calls of a process hang for much longer than a close may take, and usually closes it.
    fn silence(&self, process: &Rc<Process>) {
        let world = self.world.clone();
        let process = process.clone();
        process.silent_until.set(world.now() + 3 * CLOSING_MS);
        if world.below(4) == 0 {
            return;
        }
        self.world.spawn(async move {
            world.sleep(world.below(PATIENCE_MS)).await;
            world.say(format_args!("closes: {}", process.holder.borrow()));
            process.close(world.now());
            world.notify();
        });
    }

    fn holder_of(&self, index: usize) -> Option<&Rc<Process>> {
        let log = self.world.log.borrow();
        let (_, checkpoint) = log.newest(&self.world.followers[index].name)?;
        let holder = checkpoint.holder.as_ref()?;
        self.processes.iter().find(|process| *process.holder.borrow() == *holder)
    }

    fn freeze(&self) {
        let world = &self.world;
        let ms = world.below(4 * PATIENCE_MS);
        world.frozen_until.set(world.now() + TICK_MS + ms);
        // A standby notices the freeze only after its current pause.
        world.frozen_ms.set(world.frozen_ms.get() + ms);
        world.say(format_args!("the store is frozen until {}", world.frozen_until.get()));
        world.count("freezes");
    }

    fn restore(&self) {
        let world = &self.world;
        let backups = world.log.borrow().backups.len();
        let age = world.index_below(backups.min(world.pick(&[2, 3, 5, 30])));
        world.log.borrow_mut().restore(backups - 1 - age, 1 + world.new_id());
        world.say(format_args!("a restore keeps {:?}", world.log.borrow().backups.last()));
        world.count("restores");
        // New events take the numbers of the lost ones.
        for _ in 0..world.below(4) {
            self.write();
        }
    }

    fn import(&self) {
        let world = &self.world;
        let log = &mut *world.log.borrow_mut();
        // Nothing shows the renumbering of a checkpoint without landmarks, and a second one could undo the first.
        let is_undetectable = |follower: &Follower| {
            log.newest(&follower.name).is_some_and(|(index, checkpoint)| {
                log.entries[index].is_renumbered
                    || (checkpoint.landmarks.is_empty() && checkpoint.through > Seq::ZERO)
            })
        };
        let existing = world.index_below(4);
        if existing == log.trimmed || world.followers.iter().any(is_undetectable) {
            return;
        }
        let draft = |_| OwnedDraft::new("c", format!("/existing/{}", world.new_id()), "");
        let existing = world.batch(Author::Writer, &Vec::from_iter((0..existing).map(draft)));
        world.say(format_args!("an import puts event {} behind {} others", log.first(), existing.len()));
        log.import(existing, 1 + world.new_id());
        world.count("imports");
    }

    fn trim(&self) {
        let Some(count) = trim_point(&self.world, None) else { return };
        self.world.log.borrow_mut().trim(count);
        self.world.say(format_args!("a raw trim removes {count} events"));
        self.world.count("raw trims");
    }

    fn move_name(&self, index: usize) {
        let world = self.world.clone();
        let len = world.log.borrow().entries.len();
        let through = (world.below(5) > 0).then(|| len.saturating_sub(world.pick(&[0, 0, 1, 3, 12])));
        self.world.spawn(async move { _ = programs::move_name(&world, index, through).await });
    }

    /// Checks that a name with a problem fails, and then moves it.
    async fn repair(&self, index: usize) {
        let world = &self.world;
        let name = &world.followers[index].name;
        let Some(problem) = world.log.borrow().problem(name) else { return };
        let process = Rc::new(Process { follower: index, ..Process::default() });
        let cause = run_instance(world, &process, world.now() + PATIENCE_MS).await;
        let is_solved = world.log.borrow().problem(name).is_none();
        assert!(cause == Some(problem) || is_solved, "W7: {name} ends with {cause:?} instead of {problem:?}");
        let trimmed = world.log.borrow().trimmed;
        assert!(programs::move_name(world, index, Some(trimmed)).await, "W7: no move repairs {name}");
    }

    async fn catch_up(&self, invariant: &str) {
        let world = &self.world;
        let pending = |follower| world.log.borrow().pending(follower);
        while let Some((follower, index)) = world.followers.iter().find_map(|it| Some((it, pending(it)?))) {
            let has_passed =
                world.until(world.now() + PROGRESS_MS, || pending(follower) != Some(index)).await;
            assert!(has_passed, "{invariant}: {} never passes event {}", follower.name, index + 1);
        }
    }

    async fn rest(&self) {
        let world = &self.world;
        world.sleep(SETTLING_MS).await;
        let len = world.log.borrow().entries.len();
        let has_grown =
            world.until(world.now() + PROGRESS_MS, || world.log.borrow().entries.len() > len).await;
        assert!(!has_grown, "W5: event {} is appended without any work", len + 1);
    }

    /// Returns a time at which a new event is due, but the patience has not passed.
    fn soon(&self) -> u64 {
        self.world.now() + self.world.scenario.delay_ms + PATIENCE_MS / 2
    }

    /// Closes the holder of a name, and gives the others work.
    async fn hand_over(&self) {
        let world = &self.world;
        let Some(process) = (0..world.followers.len()).find_map(|index| self.holder_of(index)) else {
            return;
        };
        let name = &world.followers[process.follower].name;
        let holder = process.holder.borrow().clone();
        process.close(world.now());
        world.notify();
        let has_ended = world.until(world.now() + TICK_MS, || *process.holder.borrow() != holder).await;
        assert!(has_ended, "W9: {holder} does not end");

        self.write_for_all("/last");
        let is_claimed = || {
            let log = world.log.borrow();
            log.newest(name).is_some_and(|(_, newest)| {
                newest.state == State::Held && newest.holder.as_ref() != Some(&holder)
            })
        };
        assert!(world.until(self.soon(), is_claimed).await, "W9: nobody follows {holder} at once");
        world.count("handovers");
    }

    /// Kills a holder that has locked the directory, and lets another process lock it.
    async fn replace_locking_holder(&self) {
        let world = &self.world;
        let Some(old) = self.holder_of(0).filter(|process| process.has_lock) else { return };
        let holder = old.holder.borrow().clone();
        self.lose_lock();
        self.write_for_all("/after-crash");
        let new = Rc::new(Process { has_lock: true, ..Process::default() });
        run_instance(world, &new, self.soon()).await;
        let log = world.log.borrow();
        let (_, newest) = log.newest(&world.followers[0].name).expect("the name has had a holder");
        assert!(newest.holder != Some(holder), "W21: the name still waits for its dead holder");
        world.count("immediate takeovers");
    }

    /// Checks that a holder does not wait for a wrong server for ever.
    async fn keep_wrong_server(&self) {
        let world = &self.world;
        let Some(process) = self.holder_of(0) else { return };
        let holder = process.holder.borrow().clone();
        let end = world.now() + WRONG_SERVER_MS + PATIENCE_MS;
        world.say(format_args!("{holder} has a wrong server until {end}"));
        self.misroute(process, end);
        world.notify();
        let has_ended = world.until(end, || *process.holder.borrow() != holder).await;
        assert!(has_ended, "W16: {holder} still waits for a wrong server");
        process.wrong_server.set(None);
    }

    /// Lets the handlers fail regularly from now on, and writes a batch that no single attempt can complete.
    async fn keep_failing(&self) {
        let world = &self.world;
        let period = 2 + world.below(4);
        world.say(format_args!("one of {period} calls of each handler fails"));
        world.failure_period.set(Some(period));
        let draft = |_| {
            let job = Job { id: world.new_id(), duration_ms: 0, results: world.pick(&[0, 0, 1]) };
            OwnedDraft::new(world.pick(&["a", "b"]), job.source(), "").tag("rare")
        };
        world.store(Author::Writer, &Vec::from_iter((0..4 * period).map(draft)), None);
        self.catch_up("W15").await;
    }
}
