//! Secrets in addresses.

use strandline_cluster::Network as _;
use strandline_cluster::nats::{self, NatsSettings, connect_options};
use strandline_testkit::{Servers, need};

#[tokio::test]
async fn the_stored_address_has_no_secret() {
    for (config, login) in [
        ("", "//"),
        ("authorization { token: \"secret,%\" }\n", "//secret%2C%25@"),
        ("authorization { user: app, password: \"secret@/:\" }\n", "//app:secret%40/:@"),
    ] {
        let servers = Servers::start_with(need!(Nats), 1, &[("", config)]);
        let addresses = servers.addresses().replace("//", login);
        let settings = NatsSettings { replicas: 1, ..super::settings(&servers) };
        let (_, network) =
            nats::open(&addresses, connect_options().name("a"), "orders", &settings).await.unwrap();
        assert!(!format!("{network:?}").contains("secret"));
        let address = network.address().unwrap();
        assert_eq!((address.servers.join(","), &address.monitors), (servers.addresses(), &settings.monitors));
    }
}
