//! Connects to a migration source at its validated IP address. The certificate is verified against
//! the host name that the user gave.

use crate::connect::Session;
use mainstay_drivers::{Result, migration::SourceDatabase};
use mainstay_engine_support::{
    migrating::{SOURCE, sanitize_server_message},
    source_tls,
};
use mainstay_model::{Error, ErrorCode, migration::SourceTls};
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, aio::AsyncPushSender};
use std::{fmt::Display, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout is long, because large values take long to transfer.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn session(source: &SourceDatabase) -> Result<Session> {
    open(source, ProtocolVersion::RESP2, AsyncConnectionConfig::new()).await
}

/// Opens a RESP3 session whose push messages go to `on_push`.
pub(super) async fn session_with_push(
    source: &SourceDatabase,
    on_push: impl AsyncPushSender,
) -> Result<Session> {
    open(source, ProtocolVersion::RESP3, AsyncConnectionConfig::new().set_push_sender(on_push))
        .await
}

async fn open(
    source: &SourceDatabase,
    protocol: ProtocolVersion,
    config: AsyncConnectionConfig,
) -> Result<Session> {
    let mut login = RedisConnectionInfo::default().set_protocol(protocol).set_skip_set_lib_name();
    if !source.user.is_empty() {
        login = login.set_username(&source.user);
    }
    if !source.password.reveal().is_empty() {
        login = login.set_password(source.password.reveal());
    }
    let config = config.set_response_timeout(Some(REPLY_TIMEOUT));
    let opening = async {
        let stream =
            TcpStream::connect((source.address, source.port)).await.map_err(unreachable)?;
        stream.set_nodelay(true)?;
        if source.tls == SourceTls::Off {
            return Session::log_in(SOURCE, stream, &login, config).await;
        }
        let stream =
            source_tls::connect(source, &source.host, stream).await.map_err(unreachable)?;
        Session::log_in(SOURCE, stream, &login, config).await
    };
    timeout(CONNECT_TIMEOUT, opening)
        .await
        .unwrap_or_else(|_| Err(unreachable("no answer to the login")))
}

fn unreachable(reason: impl Display) -> Error {
    Error::unavailable(
        ErrorCode::SourceUnreachable,
        format!("{SOURCE} cannot be reached: {}", sanitize_server_message(&reason.to_string())),
    )
}
