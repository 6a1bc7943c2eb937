//! Runs the erasure, and checks each state that a crash or a full disk leaves.

use std::cell::Cell;

use strandline::tools::EraseError;

use super::contents::Contents;
use super::model::Model;
use super::readers::{Moment, Server, follow};
use super::setup::open_bus;
use super::{SECTOR_BYTES, commands};
use crate::disk::{Call, DiskState, Fault, SimDisk, Survivors};
use crate::journal::driven::Stopped;
use crate::operator::Checked;
use crate::{Application, BrokenPromise, Options, Promises, Statistics, explore_application_on};

/// The point at which the disk is full.
#[derive(Clone, Copy, Debug)]
pub(super) enum Space {
    Enough,
    FreeSectors(u64),
    /// Only this many calls of one kind succeed.
    ForCalls(Call, u64),
}

/// The result that the command has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reported {
    Erased,
    NothingErased,
    Unfinished,
}

pub(super) struct Erasing<'a> {
    model: &'a Model,
    space: Space,
    has_succeeded: Cell<bool>,
}

/// Runs the erasure with more and more space, until it succeeds.
pub(super) fn fill_disks(model: &Model, options: Options) -> Result<Statistics, BrokenPromise> {
    let mut total = Statistics::default();
    let calls = [Call::Create, Call::Write, Call::Sync, Call::Rename, Call::SyncDirectory];
    for call in [None].into_iter().chain(calls.map(Some)) {
        for count in 0.. {
            let space = call.map_or(Space::FreeSectors(count), |call| Space::ForCalls(call, count));
            let erasing = Erasing::new(model, space);
            let explored = explore_application_on(&erasing, model.start.clone(), options);
            let statistics = explored.map_err(|broken| BrokenPromise {
                detail: format!("{}; with {space:?}", broken.detail),
                ..broken
            })?;
            total.add(&statistics);
            if erasing.has_succeeded.get() {
                break;
            }
        }
    }
    Ok(total)
}

impl Application for Erasing<'_> {
    type Promise = Reported;

    fn run(&self, disk: SimDisk, promises: &mut Promises<Reported>) {
        // On a full disk, only the end is crashed, because most earlier states also occur with enough space.
        match self.space {
            Space::Enough => {}
            Space::FreeSectors(count) => {
                disk.stop_recording();
                disk.set_capacity(Some(disk.state().allocated_bytes() + count * SECTOR_BYTES as u64));
            }
            Space::ForCalls(call, count) => {
                let repeats = true;
                disk.stop_recording();
                disk.plan_fault(call, count, repeats, Fault::NoSpace);
            }
        }
        let reported = match commands::erase(&disk, &self.model.choice) {
            Ok(()) => Reported::Erased,
            Err(EraseError::Unfinished(_)) => Reported::Unfinished,
            Err(_) => Reported::NothingErased,
        };
        self.has_succeeded.set(reported == Reported::Erased);
        promises.promise(reported);
    }

    fn check(&self, disk: SimDisk, promised: &[Reported]) -> Checked {
        let model = self.model;
        disk.set_capacity(None);
        let crashed = disk.state();
        let found = self.old_or_new(&crashed)?;
        self.check_writer(&crashed, &found)?;
        match promised {
            [Reported::Erased] => {
                self.check_erased(&crashed)?;
                self.check_bus(&crashed).map_err(|Stopped(why)| format!("E1: the bus fails: {why}"))?;
            }
            [Reported::NothingErased] if found != model.old => {
                return Err("E2: the command has reported that nothing is erased".into());
            }
            _ => {}
        }

        commands::erase(&disk, &model.choice)
            .map_err(|why| format!("E2: the repeated command fails: {why}"))?;
        let completed = disk.state();
        self.check_erased(&completed)?;
        if !completed.is_durable() {
            self.check_erased(&completed.power_loss(Survivors::None))?;
        }

        let moments = [
            Moment { state: &model.start, events: &model.old.retained },
            Moment { state: &crashed, events: &found.retained },
            Moment { state: &completed, events: &model.new.retained },
        ];
        follow(&moments, model.scenario.seed).map_err(|why| format!("E7: the follower fails: {why}"))
    }
}

impl<'a> Erasing<'a> {
    pub(super) const fn new(model: &'a Model, space: Space) -> Self {
        Self { model, space, has_succeeded: Cell::new(false) }
    }

    fn old_or_new(&self, state: &DiskState) -> Checked<Contents> {
        let Model { old, new, .. } = self.model;
        let found = Contents::read(state).map_err(|why| format!("E1: a reader fails: {why}"))?;
        let has_notice = found.retained.len() > old.retained.len();
        let expected = if has_notice { new } else { old };
        if found != *expected {
            return Err(format!("E1: a reader finds {}", found.difference(expected)));
        }
        Ok(found)
    }

    fn check_writer(&self, state: &DiskState, found: &Contents) -> Checked {
        let mut server =
            Server::open(state).map_err(|why| format!("E1: the journal does not open: {why}"))?;
        let fresh = server.fold().map_err(|why| format!("E1: the next writer cannot read: {why}"))?;
        if fresh.events != found.retained {
            return Err("E1: the next writer has other events than a reader".into());
        }
        let updated =
            server.update(&self.model.cached).map_err(|why| format!("E8: an update fails: {why}"))?;
        if updated != fresh.events {
            return Err("E8: a cached state differs from a fresh fold".into());
        }
        Ok(())
    }

    fn check_bus(&self, state: &DiskState) -> Result<(), Stopped> {
        let scenario = &self.model.scenario;
        if !scenario.is_bus {
            return Ok(());
        }
        let mut bus = open_bus(&SimDisk::from_state(state.clone()), scenario)?;
        bus.close()
    }

    fn check_erased(&self, state: &DiskState) -> Checked {
        if self.old_or_new(state)? != self.model.new {
            return Err("E2: the command has succeeded, but the events have their payloads".into());
        }
        if let Some(file) = self.model.outdated_side_file(state) {
            return Err(format!("E3: {file} may have the digest of an erased payload"));
        }
        match self.model.files_with_secret(state).first() {
            Some(file) => Err(format!("E3: {file} has an erased payload")),
            None => Ok(()),
        }
    }
}
