//! The least that a server on hyper and a journal can do: one durable append for each request, without routes,
//! checks, JSON or ids.

use anyhow::Result;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use strandline::{EventDraft, EventJournal};
use tokio::net::TcpListener;

/// Makes this program the server. The directory and the address follow.
pub const FLAG: &str = "--floor";

pub fn serve(path: &str, address: &str) -> Result<()> {
    let journal = EventJournal::open(path)?;
    tokio::runtime::Builder::new_multi_thread().enable_io().build()?.block_on(async {
        let listener = TcpListener::bind(address).await?;
        loop {
            let ((socket, _), journal) = (listener.accept().await?, journal.clone());
            socket.set_nodelay(true)?;
            let service = service_fn(move |request| append(journal.clone(), request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    })
}

async fn append(journal: EventJournal, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await?.to_bytes();
    let seq = journal.append_async(EventDraft::new("order.placed", "/shop", &body)).await?;
    Ok(Response::builder().status(StatusCode::CREATED).body(format!("{{\"sequence\":{seq}}}").into())?)
}
