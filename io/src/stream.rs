//! Subscribers and readers as streams, with the feature `stream`.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use strandline_core::{Framing, ReadError};

use crate::bus::{Received, Subscriber};
use crate::directory::inspect::step::ReadStep;
use crate::journal::read::reader::Reader;

/// The results of [`recv_async`](Subscriber::recv_async). The stream ends instead of returning
/// [`Received::Ended`] or [`Received::Closed`]. It does not end after an error.
impl Stream for Subscriber {
    type Item = Result<Received, ReadError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_recv(context).map(|received| match received {
            Ok(Received::Ended | Received::Closed) => None,
            received => Some(received),
        })
    }
}

/// The results of [`next_batch_async`](Reader::next_batch_async). The stream ends instead of returning
/// [`ReadStep::Closed`]. It does not end after an error or [`ReadStep::PastEnd`].
impl<F: Framing> Stream for Reader<F> {
    type Item = Result<ReadStep<F>, ReadError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_batch(context).map(|step| match step {
            Ok(ReadStep::Closed) => None,
            step => Some(step),
        })
    }
}
