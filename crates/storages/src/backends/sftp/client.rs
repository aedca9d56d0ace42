//! The connection to an SFTP server: one per storage, opened on demand and dropped when it breaks.
//! The server must present the host key that was pinned when the storage was added; any other key
//! is refused.

use super::host::{self, unreachable_error};
use crate::{
    backends::{last_progress::LastProgress, outgoing},
    rate_limiter::RateLimiter,
};
use mainstay_drivers::storage::{PASSWORD_PREFIX, SftpLocation};
use mainstay_logins::ssh::{self, Connection};
use mainstay_model::{ActionKind, Error, ErrorCode, Result, Secret};
use parking_lot::Mutex;
use russh::keys::{PrivateKey, PublicKey};
use russh_sftp::client::{Config, RawSftpSession, error::Error as SftpError};
use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
    sync::OnceCell,
    time::Instant,
};

/// The client of one SFTP storage, shared by all its repositories.
pub struct SftpClient {
    pub name: String,
    pub location: SftpLocation,
    pub limiter: Arc<RateLimiter>,
    secret: Secret,
    /// The pinned host key, once it was parsed or fetched by its fingerprint.
    host_key: OnceCell<PublicKey>,
    handle: Handle,
    timeout: Duration,
    session: tokio::sync::Mutex<Option<Arc<Session>>>,
    /// When a request last ran out of retries; `None` if one has succeeded since.
    given_up_at: Mutex<Option<Instant>>,
}

/// An open connection.
pub struct Session {
    pub sftp: RawSftpSession,
    pub limiter: Arc<RateLimiter>,
    /// When the server last sent any bytes.
    pub last_received: LastProgress,
    extensions: HashMap<String, String>,
    /// Closes the connection when it is dropped.
    _ssh: Connection,
}

impl Session {
    /// Runs `work`, and fails if the server sends nothing at all for `timeout`. A single slow reply
    /// is no failure: on a slow connection, many others come before it.
    async fn run_unless_stalled<T>(
        &self,
        work: impl Future<Output = SftpResult<T>>,
        timeout: Duration,
    ) -> SftpResult<T> {
        tokio::select! {
            biased;
            value = work => value,
            () = self.last_received.stalled(timeout) => Err(SftpError::Timeout),
        }
    }

    pub fn has_extension(&self, extension: &str) -> bool {
        self.extensions.contains_key(extension)
    }
}

/// The result of one SFTP request.
pub type SftpResult<T> = std::result::Result<T, SftpError>;

impl SftpClient {
    /// Must be called on the runtime that will send the requests.
    pub fn new(
        name: &str,
        location: &SftpLocation,
        secret: Option<&Secret>,
        timeout: Duration,
        limiter: Arc<RateLimiter>,
    ) -> Result<Self> {
        let missing = || {
            let change = ActionKind::ChangeStorage.target(name).with_args("--ssh-key-file FILE");
            let message =
                format!("storage {name} has no credentials; set an SSH key with {change}");
            Error::invalid("ssh_key", message).with_action(change)
        };
        Ok(SftpClient {
            name: name.to_owned(),
            location: location.clone(),
            limiter,
            secret: secret.cloned().ok_or_else(missing)?,
            host_key: OnceCell::new(),
            handle: Handle::current(),
            timeout,
            session: tokio::sync::Mutex::default(),
            given_up_at: Mutex::default(),
        })
    }

    pub fn has_password(&self) -> bool {
        self.secret.reveal().starts_with(PASSWORD_PREFIX)
    }

    /// Blocks on `work`. Must be called on a thread that may block.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(work)
    }

    /// Runs `work`, and retries on a new connection if the current one breaks. An error status from
    /// the server is not retried, and is returned as the inner error.
    pub async fn with_session<T>(
        &self,
        work: impl AsyncFn(&Session) -> SftpResult<T>,
    ) -> Result<SftpResult<T>> {
        let timeout = self.current_timeout();
        let mut failing_since = None;
        let mut pause = self.timeout / 200;
        loop {
            let start = Instant::now();
            let reason = match self.session().await {
                Err(e) if !e.is_transient() => return Err(e),
                Err(e) => e.message,
                Ok(session) => {
                    match session.run_unless_stalled(work(&session), self.timeout / 3).await {
                        Ok(value) => {
                            self.record_outcome(true);
                            return Ok(Ok(value));
                        }
                        Err(error @ SftpError::Status(_)) if !is_connection_lost(&error) => {
                            self.record_outcome(true);
                            return Ok(Err(error));
                        }
                        Err(error) => {
                            self.drop_session(&session).await;
                            error.to_string()
                        }
                    }
                }
            };
            // A stall is noticed after a third of the timeout. The time before that had progress,
            // so it does not count.
            let since = *failing_since.get_or_insert_with(|| {
                Instant::now().checked_sub(self.timeout / 3).map_or(start, |t| t.max(start))
            });
            if since.elapsed() + pause >= timeout {
                self.record_outcome(false);
                return Err(self.unreachable_error(since.elapsed(), &reason));
            }
            tokio::time::sleep(pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            pause = (pause * 2).min(self.timeout / 10);
        }
    }

    fn record_outcome(&self, succeeded: bool) {
        *self.given_up_at.lock() = if succeeded { None } else { Some(Instant::now()) };
    }

    /// Returns the timeout, which is much shorter for a while after a request ran out of retries.
    fn current_timeout(&self) -> Duration {
        let given_up_at = *self.given_up_at.lock();
        match given_up_at {
            Some(at) if at.elapsed() < self.timeout => self.timeout / 20,
            _ => self.timeout,
        }
    }

    fn unreachable_error(&self, elapsed: Duration, reason: &str) -> Error {
        let SftpLocation { host, port, .. } = &self.location;
        let message = format!(
            "storage {} did not answer correctly for {} s ({host}:{port}: {reason}); check that it is running and reachable from this host",
            self.name,
            elapsed.as_secs()
        );
        Error::unavailable(ErrorCode::StorageUnreachable, message)
    }

    /// Returns the open session, and connects if there is none.
    async fn session(&self) -> Result<Arc<Session>> {
        let mut cached = self.session.lock().await;
        if let Some(session) = &*cached {
            return Ok(session.clone());
        }
        let opened = tokio::time::timeout(self.timeout / 3, self.open()).await;
        let timed_out = |_| Error::unavailable(ErrorCode::StorageUnreachable, "it does not answer");
        let session = Arc::new(opened.map_err(timed_out)??);
        Ok(cached.insert(session).clone())
    }

    /// Forgets the broken session, unless another request has already replaced it.
    async fn drop_session(&self, broken: &Arc<Session>) {
        let mut cached = self.session.lock().await;
        if cached.as_ref().is_some_and(|session| Arc::ptr_eq(session, broken)) {
            *cached = None;
        }
    }

    /// Connects with the pinned host key, logs in, and starts the SFTP subsystem.
    async fn open(&self) -> Result<Session> {
        let SftpLocation { host, port, user, host_key, .. } = &self.location;
        let login = Login::read(&self.secret)?;
        let pinned = self
            .host_key
            .get_or_try_init(|| host::pinned_key(Some(&self.name), host, *port, host_key))
            .await?;
        let addresses = outgoing::resolve(host, *port).await?;
        let fingerprint = ssh::fingerprint(pinned);
        let connected = ssh::connect(
            &addresses,
            Some(&fingerprint),
            Some(pinned.algorithm()),
            Some(self.timeout / 4),
        )
        .await;
        let (mut ssh, _) =
            connected.map_err(|e| host::connect_error(Some(&self.name), host, &fingerprint, e))?;
        self.sign_in(&mut ssh, user, login).await?;
        let channel = ssh.channel_open_session().await.map_err(unreachable_error)?;
        channel.request_subsystem(true, "sftp").await.map_err(unreachable_error)?;
        // The library's timeout counts from when a request is queued. It is disabled, as only the
        // server's silence matters.
        let config = Config { request_timeout_secs: NO_TIMEOUT.as_secs(), ..Config::default() };
        let last_received = LastProgress::new();
        let sftp = RawSftpSession::new_with_config(
            ActivityStream { inner: channel.into_stream(), last_received: last_received.clone() },
            config,
        );
        let version = sftp.init().await.map_err(unreachable_error)?;
        Ok(Session {
            sftp,
            limiter: self.limiter.clone(),
            last_received,
            extensions: version.extensions,
            _ssh: ssh,
        })
    }

    async fn sign_in(&self, ssh: &mut Connection, user: &str, login: Login<'_>) -> Result<()> {
        let key = match login {
            Login::Key(key) => *key,
            Login::Password(password)
                if ssh::authenticate_with_password(ssh, user, password)
                    .await
                    .map_err(unreachable_error)? =>
            {
                return Ok(());
            }
            Login::Password(_) => {
                return Err(Error::forbidden(format!(
                    "storage {}: {} rejected the password of {user}; enter the right one",
                    self.name, self.location.host
                )));
            }
        };
        match ssh::authenticate_with_key(ssh, user, key).await.map_err(unreachable_error)? {
            true => Ok(()),
            false => Err(Error::forbidden(format!(
                "storage {}: {} rejected the SSH key of {user}; add its public key to the user's authorized_keys there",
                self.name, self.location.host
            ))),
        }
    }
}

/// The credential for the SSH login.
enum Login<'a> {
    Key(Box<PrivateKey>),
    Password(&'a str),
}

impl Login<'_> {
    fn read(secret: &Secret) -> Result<Login<'_>> {
        if let Some(password) = secret.reveal().strip_prefix(PASSWORD_PREFIX) {
            return Ok(Login::Password(password));
        }
        Ok(Login::Key(Box::new(ssh::parse_private_key(secret.reveal())?)))
    }
}

/// A time so long that the library's own timeout never applies.
const NO_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// A stream that records when it last received bytes.
struct ActivityStream<S> {
    inner: S,
    last_received: LastProgress,
}

impl<S: AsyncRead + Unpin> AsyncRead for ActivityStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.last_received.touch();
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ActivityStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// The SFTP status codes that callers distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SftpStatus {
    EndOfFile,
    NoSuchFile,
    PermissionDenied,
    NoConnection,
    Other,
}

/// Returns the server's status; `None` if the error did not come from the server.
pub fn status_of(error: &SftpError) -> Option<SftpStatus> {
    let SftpError::Status(status) = error else { return None };
    Some(match status.status_code as u32 {
        1 => SftpStatus::EndOfFile,
        2 => SftpStatus::NoSuchFile,
        3 => SftpStatus::PermissionDenied,
        // SSH_FX_NO_CONNECTION and SSH_FX_CONNECTION_LOST.
        6 | 7 => SftpStatus::NoConnection,
        _ => SftpStatus::Other,
    })
}

fn is_connection_lost(error: &SftpError) -> bool {
    status_of(error) == Some(SftpStatus::NoConnection)
}
