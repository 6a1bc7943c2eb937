//! Defines the settings and the routes of the server.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, delete, get, post};
use futures_util::future::{FutureExt as _, NeverError};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use strandline::bus::{BusReport, EventBus};
use strandline_core::ReadError;

use crate::access::{Access, AccessError, Tokens};
use crate::backend::Backend;
use crate::body::Bodies;
use crate::compact;
use crate::connections::{Shutdown, Streamed};
use crate::guard::{self, Gate, Guard};
use crate::observe::{self, DiskMeasures, FAILURE_STATUSES, Metrics, RecentShortage};
use crate::origin::{self, Origin};
use crate::page;
use crate::problem::Problem;
use crate::publish::{self, Published};
use crate::store::{self, service::StoreService};
use crate::stream::{self, MessageCache, Streams, subscriptions};
use crate::transport::BoxFuture;

/// The settings of a [`Server`].
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// The maximum length of a request's body, in bytes. Default 17 MiB, which is enough for an event of 16
    /// MiB and its attributes.
    pub body_bytes_max: usize,
    /// The maximum memory for the bodies, the parsed events and the answers of all requests, in bytes. The server
    /// refuses more with status 429. Default 256 MiB. One batch of tiny events can exceed a limit below twelve
    /// times `body_bytes_max`.
    pub bodies_bytes_max: usize,
    /// The maximum length of all messages that clients have not read yet, in bytes. At this limit, clients
    /// that read nothing lose their streams and have to reconnect. Default 128 MiB. The minimum is 32 MiB,
    /// because the longest event has to fit.
    pub messages_bytes_max: usize,
    /// The maximum time to receive a body. Default 30 s.
    pub body_timeout: Duration,
    /// The rules that decide which requests the server accepts.
    pub guard: Guard,
    /// The measures of the [`MeasuredDisk`](crate::MeasuredDisk) on which the bus is open. `None` leaves them
    /// out of the metrics.
    pub disk: Option<DiskMeasures>,
    /// The report that the bus returned when it was opened. The metrics then show how many torn tails
    /// (records that a crash left half-written) were truncated. `None` leaves these metrics out.
    pub opened: Option<BusReport>,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            body_bytes_max: 17 << 20,
            bodies_bytes_max: 256 << 20,
            messages_bytes_max: 128 << 20,
            body_timeout: Duration::from_secs(30),
            guard: Guard::default(),
            disk: None,
            opened: None,
        }
    }
}

/// An HTTP server for a bus.
pub struct Server {
    router: Router,
    origins: Vec<Origin>,
    direct: Direct,
    tokens: Arc<Tokens>,
    pub(crate) streams: Streams,
    pub(crate) body_bytes_max: usize,
    /// Returns the failure of the bus, if it stopped.
    pub(crate) stopped: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

/// Answers a `POST` to one of the busiest routes, which no layer of the router applies to.
type Direct = Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

const EVENTS: &str = "/v1/events";
const STORE: &str = "/v1/store";

/// The routes that a connection serves.
#[derive(Clone)]
pub(crate) struct Routes {
    router: TowerToHyperService<Router>,
    /// Saves the busiest routes the cost of the router. `None` if the router may have layers for them.
    direct: Option<Direct>,
    /// Whether the last request of the connection has got a stream as its answer.
    pub(crate) is_streaming: Arc<AtomicBool>,
}

impl Routes {
    pub(crate) fn for_new_connection(&self) -> Self {
        Self { is_streaming: Arc::default(), ..self.clone() }
    }

    fn route(&self, request: Request<Incoming>) -> BoxFuture<'static, Response> {
        let is_streaming = Arc::clone(&self.is_streaming);
        Box::pin(self.router.call(request).map(move |Ok(response)| {
            is_streaming.store(response.extensions().get::<Streamed>().is_some(), Ordering::Relaxed);
            response
        }))
    }
}

impl From<Router> for Routes {
    fn from(router: Router) -> Self {
        Self { router: TowerToHyperService::new(router), direct: None, is_streaming: Arc::default() }
    }
}

impl Service<Request<Incoming>> for Routes {
    type Response = Response;
    type Error = Infallible;
    type Future = NeverError<BoxFuture<'static, Response>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        self.is_streaming.store(false, Ordering::Relaxed);
        let response = match &self.direct {
            Some(direct)
                if request.method() == Method::POST && matches!(request.uri().path(), EVENTS | STORE) =>
            {
                direct(request.map(Body::new))
            }
            _ => self.route(request),
        };
        response.never_error()
    }
}

/// The state that all requests share.
pub(crate) struct ServerState<S> {
    pub(crate) backend: S,
    pub(crate) published: Arc<Published>,
    pub(crate) streams: Streams,
    pub(crate) gate: Arc<Gate>,
    pub(crate) bodies: Bodies,
    pub(crate) shortage: RecentShortage,
    pub(crate) store: StoreService<S>,
}

/// The minimum of [`ServerSettings::messages_bytes_max`]. The longest message has to fit: an event of 16 MiB,
/// which Base64 makes a third longer.
const MESSAGES_BYTES_MIN: usize = 32 << 20;

impl<S: Backend> ServerState<S> {
    pub(crate) async fn new(backend: S, settings: ServerSettings) -> Result<Arc<Self>, ReadError> {
        let published = Published::read_back(&backend).await?;
        let streams = Streams {
            messages: MessageCache::new(
                settings.messages_bytes_max.max(MESSAGES_BYTES_MIN),
                store::event_ids(&backend),
            ),
            metrics: Arc::new(Metrics::new(&settings)),
            shutdown: Arc::new(Shutdown::default()),
        };
        let bodies = Bodies::new(&settings);
        let shortage = RecentShortage::default();
        let store = StoreService::new(backend.clone());
        let gate = Arc::new(Gate::new(&settings.guard));
        Ok(Arc::new(Self { backend, published, streams, gate, bodies, shortage, store }))
    }
}

impl Server {
    /// Creates a server for a bus. To recognise events that are published again, it reads all retained
    /// events. With a size limit above 50 MiB, it keeps their ids in files, and reads only the events that are
    /// in no such file.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the events cannot be read.
    pub async fn new(bus: EventBus, settings: ServerSettings) -> Result<Self, ReadError> {
        Self::begin(bus, settings).await
    }

    /// Boxes the future of [`on`](Self::on). Without the box, each program with a server would compile all
    /// routes again.
    fn begin(bus: EventBus, settings: ServerSettings) -> BoxFuture<'static, Result<Self, ReadError>> {
        Box::pin(Self::on(bus, settings))
    }

    /// Creates a server for another implementation of the bus, such as a simulated one.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the events cannot be read.
    pub async fn on(backend: impl Backend, settings: ServerSettings) -> Result<Self, ReadError> {
        let watched = backend.clone();
        let body_bytes_max = settings.body_bytes_max;
        let shared = ServerState::new(backend, settings).await?;
        let streams = shared.streams.clone();
        let stopped = Box::new(move || watched.stopped());
        let tokens = Arc::clone(&shared.gate.tokens);
        let router = routes(Arc::clone(&shared));
        let direct = Arc::new(move |request: Request| {
            let state = State(Arc::clone(&shared));
            if request.uri().path() == STORE {
                guarded_store(state, request)
            } else {
                guarded_publish(state, request)
            }
        });
        Ok(Self { router, origins: Vec::new(), direct, tokens, streams, body_bytes_max, stopped })
    }

    /// Accepts only these tokens from now on, in the place of earlier ones and of [`Guard::token`]. You can call it
    /// while the server runs. A token that loses a role also loses its streams and waits that need this role.
    pub fn set_access(&self, access: Access) {
        self.tokens.replace(access);
    }

    /// Grants the role `admin` to the clients that send this secret as their token, while the server has no tokens.
    /// All other clients of such a server have the role `write`, so they cannot drop events, remove subscriptions or
    /// force acknowledgements.
    ///
    /// # Errors
    /// Returns an [`AccessError`] if the secret would not be a valid token.
    pub fn set_admin_secret(&self, secret: &str) -> Result<(), AccessError> {
        self.tokens.replace_secret(Access::of_secret(secret)?);
        Ok(())
    }

    /// Lets the web pages of these origins use all routes (CORS). They still need the token, if the server has
    /// one. By default, the server refuses pages of other origins than its own.
    #[must_use]
    pub fn allow_origins(mut self, origins: impl IntoIterator<Item = Origin>) -> Self {
        self.origins.extend(origins);
        self
    }

    /// Returns the routes, for a router of your own. [`serve_router`](Self::serve_router) can serve your
    /// router. If you serve it in another way, call [`end`](Self::end) before you wait for connections to
    /// close, because streams stay open until that call.
    pub fn router(&self) -> Router {
        if self.origins.is_empty() {
            return self.router.clone();
        }
        self.router.clone().layer(middleware::from_fn_with_state(self.origins.clone().into(), origin::share))
    }

    pub(crate) fn routes(&self) -> Routes {
        Routes { direct: self.origins.is_empty().then(|| Arc::clone(&self.direct)), ..self.router().into() }
    }

    /// Informs all clients that the server ends, and ends their streams.
    pub fn end(&self) {
        _ = self.streams.shutdown.set(());
    }
}

#[doc(hidden)]
impl Server {
    /// Shows the state of the files with the tokens and the certificate in the metrics.
    pub fn set_security_state(&self, state: observe::SecurityState) {
        self.streams.metrics.set_security(state);
    }
}

fn routes<S: Backend>(shared: Arc<ServerState<S>>) -> Router {
    let client = middleware::from_fn_with_state(Arc::clone(&shared.gate), guard::check_client);
    let host = middleware::from_fn_with_state(Arc::clone(&shared.gate), guard::check_host);
    let count = middleware::from_fn_with_state(Arc::clone(&shared), count_refusals::<S>);
    Router::new()
        .route(EVENTS, get(stream::subscribe::<S>).head(stream::check_subscription))
        .route("/v1/subscriptions", get(subscriptions::list::<S>))
        .route("/v1/subscriptions/{name}", delete(subscriptions::remove::<S>))
        .route("/v1/subscriptions/{name}/ack", post(subscriptions::acknowledge::<S>))
        // The layers apply to the refusal of other methods.
        .route(STORE, MethodRouter::new())
        .route("/v1/compact", post(compact::compact::<S>))
        .route("/v1/journal", get(observe::journal::<S>))
        .route("/readyz", get(observe::ready::<S>))
        .route("/metrics", get(observe::metrics::<S>))
        .method_not_allowed_fallback(Problem::not_allowed)
        .layer(client)
        .merge(page::routes().layer(host))
        .route("/healthz", get(|| async { "ok\n" }).fallback(Problem::not_allowed))
        .fallback(|uri: Uri| async move {
            let has_prefix = uri.path().find("/v1/").is_some_and(|at| at > 0);
            let remedy =
                if has_prefix { "a proxy has to remove the path before /v1/" } else { "see /v1/events" };
            Problem::new(StatusCode::NOT_FOUND, format!("there is nothing at {}; {remedy}", uri.path()))
        })
        .layer(count)
        // No layer applies to these routes, so their handlers must repeat the work of each.
        .route(EVENTS, post(guarded_publish::<S>))
        .route(STORE, post(guarded_store::<S>))
        .with_state(shared)
}

/// The state, as a handler receives it.
pub(crate) type SharedState<S> = State<Arc<ServerState<S>>>;

/// Publishes, and does the work of the layers itself. They would cost the busiest route a tenth of its time.
fn guarded_publish<S: Backend>(
    State(shared): SharedState<S>,
    request: Request,
) -> BoxFuture<'static, Response> {
    let is_of_page = page::has_sent(request.headers());
    let caller = match shared.gate.admit(&request) {
        Ok(caller) => caller,
        Err(refusal) => {
            return Box::pin(std::future::ready(shared.counted(refusal.into_response(), is_of_page)));
        }
    };
    let (head, body) = request.into_parts();
    // The allocator is much faster for a small future.
    let head = Box::new(publish::RequestHead { headers: head.headers, uri: head.uri, caller });
    Box::pin(async move {
        // The identity tells a client behind a balancer that another node may do better.
        let refuse = |problem: Problem| store::with_identity(&shared.backend, problem.into_response());
        let response = publish::publish(&shared, head, body).await.unwrap_or_else(refuse);
        shared.counted(response, is_of_page)
    })
}

/// Works like [`guarded_publish`] for the store.
fn guarded_store<S: Backend>(
    State(shared): SharedState<S>,
    request: Request,
) -> BoxFuture<'static, Response> {
    let admitted = shared.gate.admit(&request);
    let (head, body) = request.into_parts();
    let headers = head.headers;
    Box::pin(async move {
        let response = store::exchange(&shared, admitted, &headers, body).await;
        shared.counted(response, page::has_sent(&headers))
    })
}

async fn count_refusals<S: Backend>(
    State(shared): SharedState<S>,
    request: Request,
    next: middleware::Next,
) -> Response {
    let is_of_page = page::has_sent(request.headers());
    shared.counted(next.run(request).await, is_of_page)
}

impl<S> ServerState<S> {
    /// Counts the response if it is a refusal, and logs a lack of space. A look at the page must raise no alert, so its
    /// failures do not count. Its other refusals do, so that its header cannot hide a wrong token.
    fn counted(&self, response: Response, is_of_page: bool) -> Response {
        let status = response.status();
        if status.is_client_error() || status.is_server_error() {
            if !(is_of_page && FAILURE_STATUSES.contains(&status.as_u16())) {
                self.streams.metrics.refused.get_or_create(&[("status", status.as_u16().to_string())]).inc();
            }
            if let Some(problem) = response.extensions().get::<Problem>() {
                self.shortage.log(problem);
            }
        }
        response
    }
}
