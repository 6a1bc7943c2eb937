//! Secrets in addresses, and finding nodes without them.

use std::time::Duration;

use strandline::Seq;
use strandline_cluster::Network as _;
use strandline_cluster::core::{Checked, Role, Status};
use strandline_cluster::nats::{self, NatsSettings, connect_options, running_nodes};
use strandline_testkit::{Servers, need};

use super::fixture::until;

#[tokio::test]
async fn running_nodes_are_found_without_their_secrets() {
    for (config, login) in [
        ("", "//"),
        ("authorization { token: \"secret,%\" }\n", "//secret%2C%25@"),
        ("authorization { user: app, password: \"secret@/:\" }\n", "//app:secret%40/:@"),
    ] {
        let mut servers = Servers::start_with(need!(Nats), 1, &[("", config)]);
        let addresses = servers.addresses().replace("//", login);
        let settings = NatsSettings { replicas: 1, ..super::settings(&servers) };
        let (_, network) =
            nats::open(&addresses, connect_options().name("a"), "orders", &settings).await.unwrap();
        assert!(!format!("{network:?}").contains("secret"));
        let address = network.address().unwrap();
        assert_eq!((address.servers.join(","), &address.monitors), (servers.addresses(), &settings.monitors));

        let asked = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            running_nodes(&address).await
        };
        let (_, nodes) = tokio::join!(nats::watch(&addresses, connect_options(), "orders"), asked);
        assert_eq!(nodes, Ok(vec![]), "an observer is not a node");

        let (role, position, checked) = (Role::Peer, Seq::ZERO, Checked::default());
        let status = Status {
            node: "a".into(),
            instance: 1,
            epoch: 0,
            role,
            position,
            journal_end: position,
            checked,
        };
        tokio::spawn(async move {
            let _receiver = network.receive().await;
            loop {
                network.send(status.encode()).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        until(async || (running_nodes(&address).await == Ok(vec!["a".into()])).then_some(())).await;
        servers.kill(0);
        running_nodes(&address).await.unwrap_err();
    }
}
