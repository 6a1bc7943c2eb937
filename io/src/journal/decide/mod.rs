//! Decisions: a rule looks at earlier events, and its own events are appended unless those have changed.
//!
//! # Terms
//!
//! - A *state* is a value that a *fold* computes from the events of a query, such as the balance of an account. Its
//!   [`Seen`](strandline_core::storage::decide::Seen) records which events the value contains.
//! - A *rule* is the program's function from states to new events. It can also return no events, or an error.
//! - An event is first *accepted* in memory, then *written*, and then *durable*. The sync policy chooses which of the
//!   last two counts as *acknowledged*. On a full disk, a *rollback* discards the events that are not written.
//! - An *entity* is named by the tags of one item of a query, or else by a source, or else by a type. So queries for
//!   different types with the tag `account:7` have the same entity.
//! - A *turn* makes other decisions on the same entity wait. It only saves wasted attempts, and it expires. No result
//!   depends on it, because the append checks the states in any case.
//!
//! # The steps of `decide_on`
//!
//! 1. **Load.** Find each state in its cache. If it lacks events that are no longer in memory, it is *behind*. Read
//!    these events from the files, and fold them.
//! 2. **Catch up.** Take the turns. Lock the journal once, and collect the newest events for all states, so that the
//!    states are from the same moment. Unlock it, and fold these events.
//! 3. **Run the rule.** Like a fold, it never runs under the journal's lock.
//! 4. If the rule has returned events, **offer** them and end the turns. The journal accepts them unless a state has
//!    changed since step 2. Wait for their acknowledgement. A changed state is a *defeat*: start again, and fail after
//!    too many defeats.
//! 5. Otherwise, end the turns and **confirm** the answer: wait until the events in the states are acknowledged. If
//!    they are rolled back, start again.
//!
//! [`steps::run`] is this loop. Its `prepare` does steps 1 and 2, `offer` does step 4, and `settle` does step 5.
//!
//! Step 2 includes events that are only accepted. So the next caller need not wait for the disk, and many decisions on
//! one entity share a sync. That is also why step 5 exists:
//!
//! 1. Caller A sells the last ticket. Its event is accepted.
//! 2. Caller B folds that event, and its rule answers "sold out".
//! 3. The disk is full, and A's event is rolled back. B's answer is now wrong, so B must not have returned it.
//!
//! After a rollback, step 2 leaves out unwritten events until the journal writes an event again. Otherwise, each failed
//! append would invalidate the cached states.
//!
//! `read_state` first waits for the commit of any unwritten matching events, and then uses steps 1, 2 and 5. It folds
//! only written events, but the cached value can contain unwritten ones. It returns when all of them are durable.
//!
//! `decide` is `decide_on` with an uncached state that collects the events.
//!
//! # Files, in reading order
//!
//! | file | contains |
//! |---|---|
//! | [`calls`], [`states`] | the public calls and types |
//! | [`steps`] | the loop of `decide_on`, which the client of a server runs too |
//! | [`folded`] | the steps of that loop on a journal, and `read_state` |
//! | [`member`], [`sets`] | one state during a decision, and the list of all its states |
//! | [`cache`] | the states between decisions |
//! | [`host`], [`running`] | how a step locks the journal, waits, and offers events |
//!
//! The steps are async functions over a [`Host`](host::Host). A thread, a task and the simulator run the same
//! functions, and differ only in how their host waits. [`strandline_core::storage::decide`] has the checks that make them safe.
//!
//! # Design choices
//!
//! - **A decision is one async function over a `Host`.** The host determines how the function waits: it blocks
//!   a thread, suspends a task, or returns to the simulator. So all three run the same steps.
//! - **Local and remote decisions use the same loop** (`steps.rs`). Only its steps, such as loading and
//!   appending, differ on a server. The cache of states and the turns are the same code too. `strandline` knows
//!   a server only as a `Link`, so it needs no runtime.

mod cache;
mod calls;
pub(crate) mod folded;
pub(crate) mod host;
pub(crate) mod member;
pub(crate) mod running;
pub(crate) mod sets;
pub(crate) mod states;
pub(crate) mod steps;
#[cfg(test)]
mod tests;
