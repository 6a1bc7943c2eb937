use strandline::{Directory, Engine, session::SessionSettings};
use strandline_cluster::nats::{NatsSettings, connect, connect_options};

fn run<Exchange: Engine + Send + 'static>() -> Result<(), Box<dyn std::error::Error>> {
let servers = "nats://n1:4222,nats://n2:4222,nats://n3:4222";
let options = connect_options().token(std::fs::read_to_string("nats-token")?.trim().into());
let cluster = connect(servers, options, ("exchange", "node-a"), NatsSettings::default())?;
let session = cluster.session::<Exchange>(&Directory::open("session")?, b"", SessionSettings::default())?;
let answer = session.submit(b"buy 7")?.wait()?;
Ok(())
}
