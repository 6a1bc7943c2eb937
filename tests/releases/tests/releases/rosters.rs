//! The stored rosters name the nodes of their cluster, and a closed log admits only the node that has closed it.

use std::{fs, thread};

use strandline::OwnedDraft;
use strandline_cluster::core::{Label, Register, closer_of};
use strandline_testkit::wait_until;

use crate::membership::membership;
use crate::nodes::{Nodes, open_unlimited, records};
use crate::place::{Place, json_lines};
use crate::stored::WRITER_OF_ROSTERS;

const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn names(register: &Register) -> Vec<&str> {
    let mut names = Vec::from_iter(register.seats().map(|seat| seat.name));
    names.sort_unstable();
    names
}

#[test]
fn each_node_has_its_seat_and_the_roster_and_a_copy_has_neither() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    for node in NODES {
        let stored_seat = membership(&place, node).stored_seat;
        assert_eq!(stored_seat.seat().unwrap().name, node);
        assert_eq!(names(&stored_seat.register), NODES);
    }
    let copy = membership(&place, "cluster-copy").stored_seat;
    assert!(copy.seat().is_none());
    assert_eq!(names(&copy.register), [""; 0]);
}

#[test]
fn a_closed_stream_has_the_roster_and_the_node_that_closed_it() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let stream = json_lines(&fs::read_to_string(place.path("closed.stream")).unwrap()).remove(0);
    let label = Label::parse(0, stream["config"]["metadata"][Label::KEY].as_str());
    assert_eq!(names(&label.register), NODES);
    let last = records(&place, "closed.log").pop().unwrap();
    assert_eq!(closer_of(&last, &label.register).unwrap(), "node `node-0`");
}

#[test]
fn a_node_whose_log_is_lost_waits_for_the_other_nodes_of_its_roster() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let nodes = Nodes::with_empty_log(&place);
    let cluster = nodes.connect("node-0", "node-0");
    let (joining, local) = (cluster.clone(), open_unlimited(&place, "node-0"));
    let opening = thread::spawn(move || joining.bus(local));
    wait_until("the node waits for the two others", || {
        cluster.waiting_reason().is_some_and(|reason| reason.contains("node-1") && reason.contains("node-2"))
    });

    nodes.fill("cluster.log");
    opening.join().unwrap().unwrap();
}

#[test]
fn a_closed_log_admits_only_the_node_that_has_taken_over() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let nodes = Nodes::with_log(&place, "closed.log");
    let start =
        |node: &str, directory: &str| nodes.connect(node, directory).bus(open_unlimited(&place, directory));
    let refusal = start("node-1", "closed-out-node").err().unwrap();
    assert!(refusal.to_string().contains("has taken over"), "{refusal}");

    let bus = start("node-0", "closing-node").unwrap();
    let appended = bus.store().unwrap().append(&[OwnedDraft::new("t", "/s", "")]).unwrap();
    assert_eq!(appended.start.get(), 6);
}
