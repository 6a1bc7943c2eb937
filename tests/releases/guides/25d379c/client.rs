use strandline_http::client::{Client, Received, SubscribeRequest};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new("http://localhost:7878")?;
    client.publish(r#"{"specversion":"1.0","id":"8","source":"/shop","type":"order.placed"}"#).await?;

    // `after(0)` repeats all retained events in each run. Without it, a known subscription continues
    // after its last acknowledgement, and a new one starts with the next published event.
    let mut events = client.subscribe(SubscribeRequest::durable("orders").after(0));
    loop {
        match events.recv().await? {
            Received::Event { sequence, data, .. } => {
                println!("{sequence} {data}");
                events.acknowledge(sequence).await?;
            }
            Received::Gap(gap) => events.acknowledge(gap.resume_after).await?,
            Received::AwaitingAck { sequence } => events.acknowledge(sequence).await?,
        }
    }
}
