//! The examples of the README and of the guides, as doctests. They are here because a published crate cannot
//! include a file outside its folder.

#[doc = include_str!("../../README.md")]
struct Readme;

#[doc = include_str!("../../docs/journal-reference.md")]
struct JournalReference;

#[doc = include_str!("../../docs/event-sourcing.md")]
struct EventSourcing;

#[doc = include_str!("../../docs/followers.md")]
struct Followers;

#[doc = include_str!("../../docs/erasure.md")]
struct Erasure;

#[doc = include_str!("../../docs/recipes.md")]
struct Recipes;

#[doc = include_str!("../../docs/grow.md")]
struct Grow;

#[doc = include_str!("../../docs/event-bus.md")]
struct EventBus;

#[doc = include_str!("../../docs/event-bus-reference.md")]
struct EventBusReference;

#[doc = include_str!("../../docs/http-server.md")]
struct HttpServer;

#[doc = include_str!("../../docs/sessions.md")]
struct Sessions;

#[cfg(feature = "nats")]
#[doc = include_str!("../../docs/cluster.md")]
struct Cluster;
