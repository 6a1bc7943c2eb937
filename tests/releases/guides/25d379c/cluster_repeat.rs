use strandline::Engine;
use strandline_cluster::{ReplicatedSession, SubmitError};
fn run<E: Engine + Send + 'static>(session: &ReplicatedSession<E>) -> Result<(), SubmitError> {
let answer = session.submit_as("shop-1", 7, b"buy 7")?.wait()?; // on any node, as often as you like
Ok(())
}
