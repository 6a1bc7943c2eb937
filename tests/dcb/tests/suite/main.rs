//! Runs `happenstance-testkit` on an `EventStore` in each place. `README.md` names the skipped tests and the bridged
//! differences.

mod adapter;
mod disk;
mod fixture;
mod network;
mod places;

macro_rules! whole_suite_on {
    ($place:ident) => {
        use crate::fixture::At;
        use crate::places::$place;

        happenstance_testkit::event_store_conformance!(At::<$place>::new());
        happenstance_testkit::event_store_model_conformance!(At::<$place>::new());
        happenstance_testkit::event_store_concurrency_conformance!(At::<$place>::new());
    };
}

mod directory {
    whole_suite_on!(OneDirectory);
}

mod server {
    whole_suite_on!(OneServer);
}

mod cluster {
    use happenstance_testkit::{RuleOutcome, rules};

    use crate::disk::Faults;
    use crate::places::FullNode;

    whole_suite_on!(ThreeNodes);

    /// The suite runs this case only together with one that needs the append to fail.
    #[tokio::test]
    async fn an_append_is_atomic_if_the_disk_of_a_node_is_full_in_its_middle() {
        let faults = Faults::default();
        let open = async || At::<FullNode>::with(faults.clone());
        let outcome = rules::append_is_atomic_under_a_mid_batch_fault(open).await;
        assert!(matches!(outcome, RuleOutcome::Ran));
        assert!(!faults.will_fill(), "the fault has not occurred");
    }
}
