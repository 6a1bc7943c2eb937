//! The programs that call the core: instances, observers, and the commands of an operator.

use std::rc::Rc;

use strandline_core::store::named::{self, CLOSING_MS, Name, Names, State, TrimPlan};
use strandline_core::store::{Cause, Failure};

use super::host::{Experience, Process, SimHost};
use super::log::{Author, Log, seq_of};
use super::world::{Follower, NEVER, PATIENCE_MS, World, unless};

/// How long an instance that has reached its store waits for a wrong server.
pub(super) const WRONG_SERVER_MS: u64 = 15 * 60_000;

/// Starts an instance again whenever it has ended.
pub(super) async fn supervise(world: Rc<World>, process: Rc<Process>) {
    loop {
        world.sleep(world.below(2 * PATIENCE_MS)).await;
        process.is_killed.set(false);
        process.closed_at.set(None);
        run_instance(&world, &process, NEVER).await;
        process.holder.take();
        // The next run has a new connection.
        process.silent_until.set(0);
        world.notify();
    }
}

/// Runs an instance until it ends, or is killed at the deadline or earlier. Returns the cause of its failure.
pub(super) async fn run_instance(world: &Rc<World>, process: &Rc<Process>, deadline: u64) -> Option<Cause> {
    let follower = &world.followers[process.follower];
    let holder = format!("{}-{}", follower.name, world.new_id());
    process.holder.replace(holder.clone());
    let limit = world.pick(world.scenario.limits);
    let checkpoint_every = match limit {
        Some(limit) => world.pick(&[None, Some(limit as u64), Some(limit as u64 + 3)]),
        None => world.pick(world.scenario.checkpoint_every),
    };
    let mut settings = follower.settings.clone();
    if let Some(matches) = checkpoint_every {
        settings = settings.checkpoint_every(matches).expect("the option is valid");
    }
    let implied = limit.map(|limit| 10 * limit as u64).or((world.scenario.delay_ms > 0).then_some(1));
    let author = Author::Instance { checkpoint_every: checkpoint_every.or(implied) };
    let mut host = SimHost::new(world, process.clone(), author);
    world.running.borrow_mut().insert(holder.clone());
    let killed = world.until(deadline, || process.is_killed.get());
    let result = match limit {
        Some(limit) => {
            host.limit = limit;
            unless(killed, named::run_parallel(&mut host, &settings, holder.clone(), limit)).await
        }
        None => unless(killed, named::run(&mut host, &settings, holder.clone())).await,
    };
    assert!(result.is_none() || host.running.is_empty(), "W23: {holder} ends during a call of its handler");
    world.say(format_args!("{holder} ends with {result:?}"));
    world.running.borrow_mut().remove(&holder);
    check_closing_time(world, process, &host.experience);
    let hides_error = host.experience.has_fed_itself.get() && result == Some(Ok(()));
    assert!(!hides_error, "W20: {holder} has returned a match of its query, but ends without an error");

    let failure = result?.err()?;
    world.count(explain(world, process, &host.experience, &failure));
    Some(failure.cause)
}

fn check_closing_time(world: &World, process: &Process, experience: &Experience) {
    let Some(closed_at) = process.closed_at.get() else { return };
    let since = closed_at.max(experience.handled_at.get()).max(process.stalled_until.get());
    let spent_ms = world.now().saturating_sub(since);
    assert!(spent_ms <= CLOSING_MS, "W17: {} needs {spent_ms} ms to close", process.holder.borrow());
    if spent_ms == CLOSING_MS {
        world.count("expired closes");
    }
}

/// Checks that a run has a reason to fail, and returns its situation.
fn explain(world: &World, process: &Process, experience: &Experience, failure: &Failure) -> &'static str {
    let holder = process.holder.borrow();
    let Failure { cause, message, .. } = failure;
    let has_problem = experience.problems.borrow().contains(cause);
    let is_wrong_server = matches!(cause, Cause::Foreign | Cause::Untrusted);
    let wrong_ms = experience.wrong_since.get().map_or(0, |since| world.now() - since);
    match cause {
        Cause::MissingEvents if has_problem => "stranded runs",
        Cause::StalePosition if has_problem => "renumbered runs",
        Cause::Refused if has_problem => "retired runs",
        Cause::Refused if experience.has_fed_itself.get() => "self-matching runs",
        Cause::Temporary | Cause::Foreign | Cause::Untrusted if process.is_closing() => "failed releases",
        _ if is_wrong_server && !experience.has_reached_store.get() => "refused starts",
        _ if is_wrong_server && wrong_ms >= WRONG_SERVER_MS => "lasting wrong servers",
        _ if is_wrong_server => panic!("W16: {holder} gives up after {wrong_ms} ms: {message}"),
        _ => panic!("W7: {holder} fails with {cause:?}: {message}"),
    }
}

/// The state of the log when a command began.
#[derive(Clone, Copy)]
struct Start {
    len: usize,
    trimmed: usize,
    replacements: u64,
}

impl Start {
    fn of(world: &World) -> Self {
        let log = world.log.borrow();
        Self { len: log.entries.len(), trimmed: log.trimmed, replacements: log.replacements }
    }

    /// Whether neither a restore, an import nor an operator has changed the name since.
    fn still_holds(self, log: &Log, name: &Name) -> bool {
        log.replacements == self.replacements && !log.is_steered_since(name, self.len)
    }
}

pub(super) async fn wait_caught_up(world: Rc<World>, index: usize) {
    let follower = &world.followers[index];
    let start = Start::of(&world);
    let mut host = SimHost::of_command(&world, index, Author::Writer);
    let result = named::wait_caught_up(&mut host, &follower.settings, world.below(3 * PATIENCE_MS)).await;
    world.say(format_args!("the wait for {} ends with {result:?}", follower.name));
    let log = world.log.borrow();
    match result {
        Ok(true) if start.still_holds(&log, &follower.name) => {
            let is_early = log.pending(follower).is_some_and(|pending| pending < start.len);
            assert!(!is_early, "W12: {} has not passed event {}", follower.name, start.len);
            world.count("successful waits");
        }
        Ok(false) => world.count("expired waits"),
        _ => {}
    }
}

/// Lists the names again and again. Like a server, it usually remembers them.
pub(super) async fn keep_listing(world: Rc<World>) {
    let mut names = Names::default();
    while world.has_faults.get() {
        world.sleep(world.below(4 * PATIENCE_MS)).await;
        if world.below(3) == 0 {
            names = Names::default();
        }
        list(&world, &mut names).await;
    }
}

/// Returns whether the store has answered.
pub(super) async fn list(world: &Rc<World>, names: &mut Names) -> bool {
    let start = Start::of(world);
    let first = world.log.borrow().first();
    let mut host = SimHost::of_command(world, 0, Author::Writer);
    let now = world.time();
    let Ok(statuses) = named::list(&mut host, names, first, now).await else { return false };
    for pending in statuses.iter().filter_map(|status| status.pending) {
        let is_due = world.scenario.delay_ms == 0 || pending.since <= now;
        assert!(is_due, "W24: the list has event {} as lag, although it is not due", pending.oldest);
    }
    let log = world.log.borrow();
    for Follower { name, .. } in
        world.followers.iter().filter(|follower| start.still_holds(&log, &follower.name))
    {
        let Some((index, checkpoint)) = log.newest(name) else { continue };
        let existed = log.entries[start.trimmed..start.len].iter().any(|entry| entry.is_checkpoint_of(name));
        let is_expected = existed && index >= log.trimmed && checkpoint.state != State::Retired;
        let is_listed = statuses.iter().any(|status| status.name == *name);
        assert!(is_listed || !is_expected || log.has_lost_its_list(name), "W13: the list lacks {name}");
    }
    world.count("lists");
    true
}

/// Moves a name behind so many events, or else to its place. Returns whether that is certainly done.
pub(super) async fn move_name(world: &Rc<World>, index: usize, through: Option<usize>) -> bool {
    let author = if through.is_some() { Author::Operator } else { Author::Resumer };
    let mut host = SimHost::of_command(world, index, author);
    let is_moved =
        named::move_name(&mut host, &world.followers[index].name, through.map(seq_of)).await.is_ok();
    if is_moved {
        world.count("moves");
    }
    is_moved
}

pub(super) async fn retire(world: Rc<World>, index: usize) {
    let mut host = SimHost::of_command(&world, index, Author::Operator);
    if named::retire(&mut host, &world.followers[index].name).await.is_ok() {
        world.count("retirements");
    }
}

/// Stalls a holder soon, and meanwhile trims the events before its first pending match. That can renew its checkpoint.
pub(super) async fn compact_during_stall(world: Rc<World>, process: Rc<Process>) {
    world.sleep(world.pick(&[0, 0, 20, 40])).await;
    process.stall(world.now() + PATIENCE_MS);
    let pending = world.log.borrow().pending(&world.followers[process.follower]);
    compact(world, pending).await;
}

/// Trims up to `count_max` events with a plan, or else a random number, while the instances work. Only one such command
/// runs at a time.
pub(super) async fn compact(world: Rc<World>, count_max: Option<usize>) {
    if !world.is_compacting.replace(true) {
        // The command has the directory open, so it cannot outlive a restore or an import.
        let replacements = world.log.borrow().replacements;
        let replaced = world.until(NEVER, || world.log.borrow().replacements != replacements);
        unless(replaced, plan_and_trim(world.clone(), count_max)).await;
        world.is_compacting.set(false);
    }
}

async fn plan_and_trim(world: Rc<World>, count_max: Option<usize>) {
    let start = Start::of(&world);
    let Some(count) = trim_point(&world, count_max) else { return };
    let oldest = world.log.borrow().first();
    let mut host = SimHost::of_command(&world, 0, Author::Compactor);
    let Ok(mut plan) = TrimPlan::new(&mut host, oldest, seq_of(count + 1)).await else { return };
    world.sleep(world.below(200)).await;
    while let Err(failure) = plan.renew(&mut host).await {
        if failure.cause != Cause::Temporary {
            return;
        }
        world.sleep(200).await;
    }
    plan.renewed().iter().for_each(|_| world.count("renewals"));
    plan.stranded().iter().for_each(|_| world.count("reported names"));
    world.sleep(world.below(200)).await;

    let log = &mut *world.log.borrow_mut();
    if !plan.stranded().is_empty() && world.below(3) > 0 {
        return;
    }
    // No plan can know a name that begins after its list of names.
    let own_list = (start.len..log.entries.len()).find(|index| {
        log.entries[*index].author == Author::Compactor && log.entries[*index].checkpoint.is_none()
    });
    let known = &log.entries[..own_list.unwrap_or(start.len)];
    let is_safe = |name: &&Name| {
        let is_known = known.iter().any(|entry| entry.is_checkpoint_of(name));
        let is_reported = plan.stranded().iter().any(|stranded| stranded.name == **name);
        is_known && !is_reported && log.problem(name).is_none() && start.still_holds(log, name)
    };
    let safe = Vec::from_iter(world.followers.iter().map(|follower| &follower.name).filter(is_safe));
    world.say(format_args!("a plan trims {count} events, and reports {:?}", plan.stranded()));
    log.trim(count);
    world.count("planned trims");
    for name in safe {
        assert!(log.problem(name).is_none(), "W10: the trim of {count} events strands {name}");
    }
}

/// Returns a number of events to trim, which ends with an atomic batch.
pub(super) fn trim_point(world: &World, count_max: Option<usize>) -> Option<usize> {
    let log = world.log.borrow();
    // A trim can remove the landmarks that show the renumbering.
    if world.followers.iter().any(|follower| log.problem(&follower.name) == Some(Cause::StalePosition)) {
        return None;
    }
    let any = || log.trimmed + world.index_below(log.entries.len() - log.trimmed + 1);
    let wish = count_max.unwrap_or_else(any);
    (log.trimmed + 1..=wish).rev().find(|count| log.is_batch_end(*count))
}
