//! One suite for `EventStore`, which runs unchanged wherever the events are.

mod deciding;
mod models;
mod moving;
mod named;
mod once;
mod places;
mod reacting;
mod reading;
mod roles;

use strandline::{OwnedDraft, OwnedEvent, Query, State, States, StoreError};

/// Runs each test in each kind of place.
macro_rules! everywhere {
    ($($module:ident::$test:ident,)*) => {
        everywhere!(@in directory, Directory, $($module::$test,)*);
        everywhere!(@in server, Server, $($module::$test,)*);
        everywhere!(@in cluster, Cluster, $($module::$test,)*);
        everywhere!(@in node, Node, $($module::$test,)*);
    };
    (@in $name:ident, $kind:ident, $($module:ident::$test:ident,)*) => {
        mod $name {
            use super::places::{Kind, Place};
            $(
                #[test]
                fn $test() {
                    super::$module::$test(&Place::new(Kind::$kind));
                }
            )*
        }
    };
}

everywhere! {
    reading::events_come_back_exactly_as_they_were_appended,
    reading::a_selection_has_bounds_a_limit_and_a_direction,
    reading::a_long_selection_ends_where_the_store_ended_at_its_first_read,
    reading::a_condition_covers_the_events_after_its_position,
    reading::a_position_of_another_store_is_refused_by_every_call,
    reading::a_feed_returns_whole_batches_and_ends_after_a_close,
    reading::a_feed_reports_its_progress_over_other_events,
    reading::invalid_events_are_refused_and_nothing_is_stored,
    reading::a_closed_store_refuses_every_call,
    deciding::threads_and_tasks_never_overdraw_an_account,
    deciding::a_fold_sees_the_stored_numbers_and_times,
    deciding::every_answer_reflects_the_events_of_other_handles,
    deciding::a_decision_takes_any_number_of_states,
    deciding::a_long_entity_is_folded_once_for_all_callers,
    deciding::a_trim_fails_a_cached_state_but_not_a_saved_one,
    deciding::the_error_of_a_fold_names_its_event,
    deciding::a_rule_can_call_the_store,
    deciding::a_blocking_call_works_inside_a_task,
    reacting::threads_handle_events_at_once_and_see_the_results_of_their_key,
    reacting::tasks_handle_events_at_once_and_can_call_the_store,
    reacting::the_panic_of_a_parallel_call_ends_the_run,
    reacting::an_event_is_set_aside_with_its_own_error,
    reacting::a_delay_is_kept_and_refuses_an_instance_without_it,
    once::duplicates_in_threads_and_tasks_get_the_same_events,
    once::a_used_id_is_refused_unless_its_content_is_the_same,
    once::a_refusal_and_an_empty_answer_leave_the_id_unused,
    once::a_trimmed_store_needs_a_position,
    models::a_thread_and_a_task_apply_each_atomic_batch_once,
    models::a_run_ends_with_the_errors_of_its_position_and_its_functions,
    named::a_closed_follower_hands_over_at_once,
    named::a_standby_takes_over_from_a_stalled_holder,
    named::a_failing_handler_skips_nothing_and_splits_no_batch,
    named::with_the_option_passing_failures_repeat_nothing_and_one_event_can_be_skipped,
    named::with_the_option_the_events_of_a_batch_need_not_fit_together,
    named::events_that_the_store_refuses_count_as_a_failure,
    named::followers_of_all_events_get_no_checkpoints,
    named::only_a_new_name_starts_after_its_position,
    named::bookkeeping_is_invisible_and_the_last_visible_event_ends_its_batch,
    named::another_query_needs_an_operator,
    named::a_trimmed_name_never_starts_as_a_new_one,
    named::a_renewed_holder_outlasts_a_trim,
    named::a_trim_up_to_its_digest_stops_a_working_holder,
    named::a_malformed_checkpoint_stops_the_name_until_it_is_moved,
    named::a_run_ends_with_its_store_and_checks_its_settings,
}

fn posting(account: &str, cents: i64) -> OwnedDraft {
    OwnedDraft::new("posted", "/bank", cents.to_string()).tag(account)
}

/// A cache of balances, as each process has one.
#[derive(Clone)]
struct Balances(States<i64>);

impl Balances {
    fn new() -> Self {
        Self(States::new(10_000, 0, |balance, event| {
            *balance += str::from_utf8(event.payload())?.parse::<i64>()?;
            Ok(())
        }))
    }

    fn of(&self, account: &str) -> State<i64> {
        self.0.of(Query::tagged(account))
    }
}

#[derive(Debug, thiserror::Error)]
enum BankError {
    #[error("only {0} cents")]
    TooLittle(i64),
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn withdrawal(account: &str, cents: i64, balance: i64) -> Result<Vec<OwnedDraft>, BankError> {
    if balance < cents { Err(BankError::TooLittle(balance)) } else { Ok(vec![posting(account, -cents)]) }
}

fn numbers(events: &[OwnedEvent]) -> Vec<u64> {
    events.iter().map(|event| event.seq().get()).collect()
}
