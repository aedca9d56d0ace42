//! A call of a route: who calls, with which parameters, and what the answer is.
//!
//! The function of a route has the name of its row in the table of `api-types`. It takes a [`Call`],
//! the path parameters and the body. It returns data, a [`Reply`] or a [`Plan`].

mod caller;
mod plan;
mod preview;
mod query;
mod reply;

pub use caller::{AuditObject, Call, Visitor, require_administrator, require_role};
pub use plan::Plan;
pub use preview::Preview;
pub use query::{Query, list};
pub use reply::{Content, IntoReply, Reply, etag};
