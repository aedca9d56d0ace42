//! Client connections, from their admission to their end.

pub(crate) mod admission;
mod cancel_request;
mod opening;
mod pump;
mod reencryption;
mod refusal;
mod session;
mod tracked_session;
