//! The state that handlers and guards share.

use crate::{feed, hosts, last_used, rate::Rate};
use axum::http::HeaderMap;
use mainstay_control::App;
use std::{net::IpAddr, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Base path of the API.
pub const BASE: &str = "/api/v1";

/// Shared state of handlers and middleware.
#[derive(Clone)]
pub struct ApiState {
    pub app: Arc<App>,
    pub(crate) shutdown: CancellationToken,
    pub(crate) hosts: Arc<hosts::Hosts>,
    /// Attempts with an invalid token.
    pub(crate) failures: Arc<Rate<IpAddr>>,
    /// Requests without authentication.
    pub(crate) strangers: Arc<Rate<IpAddr>>,
    /// Password attempts, by address and by user name.
    pub(crate) tries: Arc<Rate<IpAddr>>,
    pub(crate) tries_for: Arc<Rate<String>>,
    /// Steps of single sign-on, by address.
    pub(crate) sso_requests: Arc<Rate<IpAddr>>,
    /// Opened consoles, by user or token.
    pub(crate) openings: Arc<Rate<String>>,
    pub(crate) touched: Arc<last_used::LastUsedCache>,
    pub(crate) feed: Arc<feed::EventFeed>,
    /// Whether browsers connect with HTTPS.
    pub(crate) secure: bool,
}

impl ApiState {
    /// The address of the dashboard, with which links begin.
    pub(crate) fn base_url(&self, headers: &HeaderMap) -> String {
        self.hosts.base(headers, self.secure)
    }
}
