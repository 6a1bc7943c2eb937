use strandline::{AppendError, Condition, OwnedDraft, Query};
use strandline_cluster::ReplicatedBus;
use strandline_http::BatchError;

async fn join(bus: &ReplicatedBus) -> Result<bool, Box<dyn std::error::Error>> {
let course = Query::tagged("course:c1");
let joined = [OwnedDraft::new("joined", "/school", "{}").tag("course:c1")];
loop {
    let members = bus.local().events().matching(&course);
    let unchanged = Condition::unmatched(course.clone(), members.last_seen());
    if members.collect::<Result<Vec<_>, _>>()?.len() >= 30 {
        return Ok(false);
    }
    match bus.publish_tagged(Some(&unchanged), &joined).await {
        Ok(_) => return Ok(true),
        Err(BatchError::Append(AppendError::Conflict { .. })) => continue,
        Err(error) => return Err(error.into()),
    }
}
}
