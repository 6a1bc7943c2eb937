//! Keeps the connections to one server open between short requests.
//!
//! A request owns its connection and drives it, so an idle connection needs no task. A cancelled request
//! drops its connection, so no other request can get its late answer.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use strandline_core::remote::IDLE_MS;
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

use super::error::ClientError;
use super::watched::Metered;
use super::{Connect, Reuse};

/// The maximum number of idle connections to one server.
const IDLE_MAX: usize = 64;

type Driver = http1::Connection<TokioIo<Metered>, Body>;

/// The idle connections to one server, oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<Vec<Idle>>);

struct Idle {
    connection: Connection,
    since: Instant,
    /// A socket works only while the runtime that opened it runs, so other runtimes must not use it.
    runtime: Id,
}

/// An HTTP connection.
pub(super) struct Connection {
    sender: http1::SendRequest<Body>,
    /// Reads and writes while it is polled. `None` after the connection has closed.
    driver: Option<Box<Driver>>,
}

impl Pool {
    /// Removes and returns a connection that is not known to be closed.
    pub(super) async fn take(&self, reuse: Reuse<'_>) -> Option<Connection> {
        loop {
            let mut connection = self.take_newest()?;
            if let Reuse::Repeating(_) = reuse {
                // A runtime that has not run for a while learns only now that the server closed the socket.
                tokio::task::yield_now().await;
            }
            poll_fn(|context| {
                poll_driver(&mut connection.driver, context);
                Poll::Ready(())
            })
            .await;
            if connection.driver.is_some() && connection.sender.is_ready() {
                return Some(connection);
            }
        }
    }

    fn take_newest(&self) -> Option<Connection> {
        let mut idle = self.lock();
        let runtime = Handle::current().id();
        idle.retain(|idle| idle.since.elapsed() < Duration::from_millis(IDLE_MS));
        let newest = idle.iter().rposition(|idle| idle.runtime == runtime)?;
        Some(idle.remove(newest).connection)
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    /// Reads the body of an answer, and then keeps its connection.
    pub(super) async fn finish(
        &self,
        mut connection: Connection,
        response: Response<Incoming>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, ClientError> {
        let (head, body) = response.into_parts();
        let mut body = Limited::new(body, bytes_max);
        let mut bytes = Vec::new();
        while let Some(frame) = drive(&mut connection.driver, body.frame()).await {
            if let Ok(data) = frame.map_err(std::io::Error::other)?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }

        // Other refusals can precede the end of the request, and the server then closes the connection.
        let is_reusable = head.status.is_success() || head.status == StatusCode::CONFLICT;
        if connection.driver.is_some() && is_reusable {
            let mut idle = self.lock();
            if idle.len() == IDLE_MAX {
                idle.remove(0);
            }
            idle.push(Idle { connection, since: Instant::now(), runtime: Handle::current().id() });
        }
        Ok(Response::from_parts(head, bytes.into()))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection {
    pub(super) async fn open(connect: &dyn Connect) -> Result<Self, ClientError> {
        let stream = connect.connect().await;
        let stream = stream.map_err(|error| error.downcast().unwrap_or_else(ClientError::Connection))?;
        let (sender, driver) = http1::handshake(TokioIo::new(Metered(stream))).await?;
        Ok(Self { sender, driver: Some(Box::new(driver)) })
    }

    /// Sends a request, and waits for the head of the answer.
    pub(super) async fn send(&mut self, request: Request<Bytes>) -> Result<Response<Incoming>, ClientError> {
        let response = self.sender.send_request(request.map(Body::from));
        Ok(drive(&mut self.driver, response).await?)
    }

    /// Lets a task receive the body of the current answer. The connection closes after that body.
    pub(super) fn detach(self) {
        let Some(driver) = self.driver else { return };
        tokio::spawn(async move { log_end(driver.await) });
    }
}

/// Waits for a part of an answer, and meanwhile reads and writes the connection.
async fn drive<T>(driver: &mut Option<Box<Driver>>, part: impl Future<Output = T>) -> T {
    let mut part = pin!(part);
    poll_fn(|context| {
        poll_driver(driver, context);
        part.as_mut().poll(context)
    })
    .await
}

fn poll_driver(driver: &mut Option<Box<Driver>>, context: &mut Context<'_>) {
    if let Some(running) = driver
        && let Poll::Ready(end) = Pin::new(running).poll(context)
    {
        log_end(end);
        *driver = None;
    }
}

fn log_end(end: hyper::Result<()>) {
    if let Err(error) = end {
        tracing::debug!(%error, "a connection ended early");
    }
}
