//! A client of one server behind a proxy.

use super::mock::Reply::Page;
use super::*;

const HTML: &str = "<html>\r\n<head><title>Try \x1b[2Jlater</title></head>\r\n<body>…</body></html>";

fn proxy(status: u16) -> Reply {
    Page(status, "content-type: text/html", HTML)
}

#[tokio::test(start_paused = true)]
async fn every_request_is_repeated_after_a_temporary_answer() {
    let page = Page(200, "strandline-last-seen: 0\r\nlink: </a.css>; rel=preload", "[]");
    let report = Json(r#"{"dry_run":true,"first":1,"dropped":0,"retained":2,"losses":[]}"#);
    for status in [408, 425, 429, 500, 502, 503, 504, 520, 524] {
        let client = |reply: &Reply| nodes([&[proxy(status), proxy(status), reply.clone()]]).0;
        assert_eq!(client(&Json(SEVEN)).publish("").await.unwrap(), 7);
        assert_eq!(client(&Json(r#"{"sequences":[7]}"#)).publish_atomic(&[""]).await.unwrap(), 7..8);
        client(&page).load(&Unchanged::new(&["s"], 0, None)).await.unwrap();
        client(&Status(204)).acknowledge("d", 1, 1).await.unwrap();
        client(&Status(204)).force_acknowledge("d", 1).await.unwrap();
        client(&UNKNOWN).remove_subscription("d").await.unwrap();
        client(&proxy(404)).remove_subscription("d").await.unwrap_err();
        let dry_run = serde_json::from_str(r#"{"max_size":1,"dry_run":true}"#).unwrap();
        client(&report).compact(&dry_run).await.unwrap();
        assert_eq!(next(&mut durable(&client(&subscribed(1, &event(1))))).await, Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn closing_repeats_the_last_acknowledgement() {
    let (client, [a]) = nodes([&[subscribed(4, &event(1)), proxy(502), proxy(502), Status(204)]]);
    let mut subscriber = durable(&client);
    next(&mut subscriber).await;
    subscriber.acknowledge(1).await.unwrap();
    subscriber.close().await.unwrap();
    assert_eq!(a.count(r#"{"sequence":1,"connection":4}"#), 3);
}

#[tokio::test(start_paused = true)]
async fn a_publish_that_met_a_temporary_answer_is_not_reported_as_refused() {
    let refusal = Problem(401, r#"{"detail":""}"#);
    for script in
        [vec![proxy(504), refusal], vec![proxy(502), proxy(413)], vec![proxy(408); 8], vec![proxy(429); 8]]
    {
        let (client, [a]) = nodes([&script]);
        let error = client.publish("the same event").await.unwrap_err();
        assert!(matches!(error, ClientError::Connection(_)), "{error}");
        assert_eq!(a.count("the same event"), script.len());
    }
    let busy = vec![Problem(429, r#"{"detail":""}"#); 8];
    assert_eq!(nodes([&busy]).0.publish("").await.unwrap_err().status().unwrap(), 429);
}

#[tokio::test(start_paused = true)]
async fn a_message_has_a_remedy_instead_of_the_page_of_a_proxy() {
    for (reply, words) in [
        (proxy(413), "proxy (\"Try \"); raise its limit"),
        (Problem(403, "no entry\nfor you"), "proxy (\"no entry\"); check the access"),
        (
            Page(308, "location: https://b/v1?x", HTML),
            "no redirect; correct the address to match `https://b/v1`",
        ),
        (proxy(200), "it is a web page"),
    ] {
        let error = nodes([&[reply]]).0.force_acknowledge("d", 1).await.unwrap_err().to_string();
        assert!(error.contains(words) && !error.contains(['<', '\n', '\x1b']), "{error}");
    }
}

#[test]
fn https_needs_the_feature_and_never_becomes_http() {
    match Client::new("http://a,https://b/bus") {
        Ok(client) => assert!(format!("{:?}", client.nodes.list[1].connect).starts_with("Tls")),
        Err(error) => {
            assert!(error.to_string().contains("`https://b/bus` needs the feature `tls`"), "{error}");
        }
    }
    assert_eq!(Client::new("https://b").is_ok(), cfg!(feature = "tls"));
}

#[test]
fn each_node_gets_the_password_of_its_own_address_unless_there_is_a_token() {
    let sent = |client: &Client, node: usize| {
        let head = client.request_in(node, None, "/");
        let request = client.complete(&client.nodes.list[node], head, bytes::Bytes::new()).unwrap();
        assert!(!request.headers()["host"].as_bytes().contains(&b'@'));
        request.headers().get_all("authorization").iter().cloned().collect::<Vec<_>>()
    };
    for (address, wanted) in [
        ("ann:secret@a:1", "Basic YW5uOnNlY3JldA=="),
        ("ann:secret@a/bus", "Basic YW5uOnNlY3JldA=="),
        ("%61nn:s%65cret@[::1]", "Basic YW5uOnNlY3JldA=="),
        ("ann@a", "Basic YW5uOg=="),
    ] {
        let client = Client::new(&format!("http://{address},http://b")).unwrap();
        assert_eq!(sent(&client, 0), [wanted]);
        assert!(sent(&client, 1).is_empty());
        assert_eq!(sent(&client.with_token("t"), 0), ["Bearer t"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_that_has_worked_outlasts_the_pages_of_its_proxy() {
    for page in [proxy(404), proxy(302), proxy(200), Json("maintenance")] {
        let script = [page.clone(), Json(SEVEN), page.clone(), Json(SEVEN), page, subscribed(1, &event(1))];
        let (client, [a]) = nodes([&script]);
        client.publish("").await.unwrap_err();
        client.publish("").await.unwrap();
        client.publish("").await.unwrap();
        assert_eq!(next(&mut durable(&client)).await, Some(1));
        assert_eq!(a.count("user-agent: strandline/"), script.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_node_behind_a_balancer_fails_no_publish() {
    let node = "strandline-store: 0000000000000001/0000000000000001/0000000000000003/node/0000000000000004";
    let (client, _) = nodes([&[Page(507, node, r#"{"detail":""}"#), Json(SEVEN)]]);
    assert_eq!(client.publish("").await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_new_client_asks_each_address_before_it_reports_a_page() {
    for page in [proxy(404), Json("maintenance")] {
        let pages = vec![page; 2];
        nodes([&pages, &[Json(SEVEN)]]).0.publish("").await.unwrap();
        let (client, _) = nodes([&pages, &[subscribed(1, &event(1))]]);
        assert_eq!(next(&mut durable(&client)).await, Some(1));

        let (client, [a, b]) = nodes([&pages, &pages]);
        client.force_acknowledge("d", 1).await.unwrap_err();
        durable(&client).recv().await.unwrap_err();
        assert_eq!((a.count("/v1/"), b.count("/v1/")), (2, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_notice_of_maintenance_is_neither_a_removal_nor_a_page_of_events() {
    let notice = Json("maintenance");
    let page = Page(200, "strandline-last-seen: 0", "[]");
    let journal = Json(r#"{"first":3}"#);
    let (client, _) = nodes([&[notice.clone(), Status(204), notice.clone(), page, notice, journal]]);
    client.remove_subscription("d").await.unwrap_err();
    client.remove_subscription("d").await.unwrap();
    client.load(&Unchanged::new(&["s"], 0, None)).await.unwrap();
    assert_eq!(client.first_retained().await.unwrap(), 3);
}
