//! The commands. Each one has its own file or folder with its flags.

pub(crate) mod accept_loss;
pub(crate) mod ack;
pub(crate) mod backup;
pub(crate) mod cat;
pub(crate) mod cluster;
pub(crate) mod compact;
pub(crate) mod companion;
pub(crate) mod compare;
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod documentation;
pub(crate) mod erase;
pub(crate) mod export;
pub(crate) mod followers;
pub(crate) mod import;
pub(crate) mod publish;
pub(crate) mod record;
pub(crate) mod relay;
pub(crate) mod replay;
pub(crate) mod salvage;
pub(crate) mod serve;
pub(crate) mod stat;
pub(crate) mod subscribe;
pub(crate) mod subscriptions;
pub(crate) mod tail;
pub(crate) mod verify;
