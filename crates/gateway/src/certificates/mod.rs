//! The installation's CA, and the certificates of endpoints and hosts.

pub(crate) mod authority;
pub(crate) mod external_tls;
pub(crate) mod identity;
pub(crate) mod keys;
pub(crate) mod nodes;
pub(crate) mod server;
