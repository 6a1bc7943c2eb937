use strandline::bus::{EventBus, Received, SubscribeRequest};

async fn bill(bus: &EventBus) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let mut billing = bus.subscribe_async(SubscribeRequest::durable("billing")).await?;
    loop {
        match billing.recv_async().await? {
            Received::Events(batch) => {
                for event in batch.events() {
                    println!("{} {}", event.seq, event.event_type);
                    billing.acknowledge_nowait(event.seq)?;
                }
            }
            Received::Gap(gap) => billing.acknowledge_async(gap.resume_after).await?,
            Received::AwaitingAck { sequence } => billing.acknowledge_async(sequence).await?,
            _ => return Ok(()), // another connection took over, or the bus was closed
        }
    }
}
