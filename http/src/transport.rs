//! The types that the server and the client both use for connections.

use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

/// A connection that can be read and written.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A future of any type.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
