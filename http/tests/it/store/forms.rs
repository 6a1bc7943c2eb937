//! The choice between JSON and frames.

use strandline::EventDraft;
use strandline_wire as wire;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::keeping_all;
use crate::server::with_stopped_clock;

#[test]
fn only_a_client_that_knows_the_newest_frames_gets_them() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        server.bus.publish(EventDraft::new("t", "s", b"{}")).unwrap();
        let frames = wire::frames::MEDIA_TYPE;
        let mut answers = Vec::new();
        for (accept, media_type) in [
            (wire::answer::ACCEPT, frames),
            ("text/plain, Application/Vnd.Strandline.Frames;q=1;version=7", frames),
            ("application/vnd.strandline.frames; version=5", "application/json"),
            ("application/vnd.strandline.frames, text/plain; version=6", "application/json"),
            ("*/*", "application/json"),
        ] {
            let body = r#"{"reads":[{"query":[{}],"positions":true}]}"#;
            let request = format!(
                "POST /v1/store HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAccept: {accept}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            let mut connection = server.connect().await;
            connection.write_all(request.as_bytes()).await.unwrap();
            let mut head = Vec::new();
            connection.read_to_end(&mut head).await.unwrap();
            let body = head.split_off(head.windows(4).position(|four| four == b"\r\n\r\n").unwrap() + 4);

            let head = String::from_utf8(head).unwrap();
            assert!(head.contains(&format!("content-type: {media_type}\r\n")), "{accept}: {head}");
            assert_eq!(body.starts_with(wire::frames::MAGIC), media_type == frames, "{accept}");
            answers.push(wire::answer::parse(body.into()).unwrap());
        }
        assert_eq!(answers[0].pages[0].positions.len(), 1);
        assert!(answers.iter().all(|answer| *answer == answers[0]));
    });
}
