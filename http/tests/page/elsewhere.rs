//! Tests the page under a path, and pages of other origins.

use axum::Router;
use serde_json::json;
use strandline::bus::BusSettings;
use strandline_http::Guard;

use crate::live::with_page;
use crate::server::Running;

#[test]
fn the_page_works_under_a_path() {
    let running = Running::with_routes(BusSettings::default(), Guard::default(), |server| {
        let router = Router::new().nest("/a/bus", server.router()).nest_service("/b", server.router());
        (router.merge(Router::new().route("/", axum::routing::get(async || "another page"))), server)
    });
    running.publish("t", "1");
    with_page(running, |running, page| {
        for path in ["/a/bus", "/b", "/b/"] {
            page.go_to(&format!("http://{}{path}", running.address));
            page.wait_for("document.querySelectorAll('#events .event').length === 1");
        }
        running
    });
}

#[test]
fn only_a_page_of_a_named_origin_can_publish_and_read() {
    with_page(Running::new(), |app, page| {
        let guard = Guard { token: Some("secret".into()), ..Guard::default() };
        let bus = Running::with_routes(BusSettings::default(), guard, |server| {
            let server = server.allow_origins([format!("http://{}", app.address).parse().unwrap()]);
            (server.router(), server)
        });
        let script = format!(
            "(async () => {{
               const url = 'http://{}/v1/events', Authorization = 'Bearer secret';
               const event = {{ 'ce-specversion': '1.0', 'ce-id': '1', 'ce-source': 's', 'ce-type': 't' }};
               const sent = await fetch(url, {{ method: 'POST', headers: {{ Authorization, ...event }} }});
               const stream = await fetch(url, {{ headers: {{ Authorization, 'Last-Event-ID': '0' }} }});
               await stream.body.cancel();
               const Accept = 'application/cloudevents-batch+json';
               const read = await fetch(url, {{ headers: {{ Authorization, Accept }} }});
               const refused = await fetch(url);
               return [sent.status, stream.status, read.headers.get('Strandline-Last-Seen'), refused.status];
             }})().catch((error) => error.name)",
            bus.address
        );
        // This document has no policy that forbids requests to other origins.
        page.go_to(&format!("http://localhost:{}/healthz", app.address.port()));
        assert_eq!(page.evaluate(&script), "TypeError");
        page.go_to(&format!("http://{}/healthz", app.address));
        assert_eq!(page.evaluate(&script), json!([201, 200, "1", 401]));
        bus.end();
        app
    });
}
