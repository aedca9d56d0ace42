//! The connection to an SFTP server: one per storage, opened on demand and dropped when it breaks.
//! The server must present the host key that was pinned when the storage was added; any other key
//! is refused.

use super::host::{self, transient};
use crate::{
    backends::{last_progress::LastProgress, outgoing},
    rate_limiter::RateLimiter,
};
use mainstay_drivers::storage::{PASSWORD_PREFIX, SftpLocation};
use mainstay_logins::ssh::{self, Connection};
use mainstay_model::{Error, ErrorCode, Result, Secret};
use parking_lot::Mutex;
use russh::keys::{PrivateKey, PublicKey};
use russh_sftp::client::{Config, RawSftpSession, error::Error as Fault};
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

pub struct Link {
    pub name: String,
    pub place: SftpLocation,
    pub pace: Arc<RateLimiter>,
    secret: Secret,
    /// The host's key, once it was found by its fingerprint.
    known: OnceCell<PublicKey>,
    handle: Handle,
    timeout: Duration,
    session: tokio::sync::Mutex<Option<Arc<Session>>>,
    given_up: Mutex<Option<Instant>>,
}

/// An open connection.
pub struct Session {
    pub sftp: RawSftpSession,
    pub pace: Arc<RateLimiter>,
    /// Whenever the server said anything.
    pub heard: LastProgress,
    extensions: HashMap<String, String>,
    /// Dropped, it closes the connection.
    _ssh: Connection,
}

impl Session {
    /// `work`, unless the server says nothing at all for `quiet`. That one answer takes long says
    /// little: on a slow line many others come before it.
    async fn answered<T>(
        &self,
        work: impl Future<Output = Outcome<T>>,
        quiet: Duration,
    ) -> Outcome<T> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.heard.stalled(quiet) => Err(Fault::Timeout),
        }
    }

    pub fn has(&self, extension: &str) -> bool {
        self.extensions.contains_key(extension)
    }
}

/// What became of one request.
pub type Outcome<T> = std::result::Result<T, Fault>;

impl Link {
    /// To be called on the runtime that will carry the requests.
    pub fn new(
        name: &str,
        place: &SftpLocation,
        secret: Option<&Secret>,
        timeout: Duration,
        pace: Arc<RateLimiter>,
    ) -> Result<Self> {
        let missing = || {
            let why = format!(
                "storage {name} has no credentials; set an SSH key with `mainstay storage set {name} --ssh-key-file FILE`"
            );
            Error::invalid("ssh_key", why)
        };
        Ok(Link {
            name: name.to_owned(),
            place: place.clone(),
            pace,
            secret: secret.cloned().ok_or_else(missing)?,
            known: OnceCell::new(),
            handle: Handle::current(),
            timeout,
            session: tokio::sync::Mutex::default(),
            given_up: Mutex::default(),
        })
    }

    pub fn has_password(&self) -> bool {
        self.secret.reveal().starts_with(PASSWORD_PREFIX)
    }

    /// Waits for `work` on a thread that may block.
    pub fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(work)
    }

    /// Does `work`, again on a new connection where the one it had broke. What the server itself
    /// says of the request is an answer, good or bad.
    pub async fn with<T>(&self, work: impl AsyncFn(&Session) -> Outcome<T>) -> Result<Outcome<T>> {
        let timeout = self.current_timeout();
        let mut failing = None;
        let mut pause = self.timeout / 200;
        loop {
            let begun = Instant::now();
            let why = match self.session().await {
                Err(e) if !e.is_transient() => return Err(e),
                Err(e) => e.message,
                Ok(session) => match session.answered(work(&session), self.timeout / 3).await {
                    Ok(done) => {
                        self.note(true);
                        return Ok(Ok(done));
                    }
                    Err(fault @ Fault::Status(_)) if !is_lost(&fault) => {
                        self.note(true);
                        return Ok(Err(fault));
                    }
                    Err(fault) => {
                        self.drop_session(&session).await;
                        fault.to_string()
                    }
                },
            };
            // A request is given up after a third of the timeout; before that it moved, however
            // long it took.
            let quiet = *failing.get_or_insert_with(|| {
                Instant::now().checked_sub(self.timeout / 3).map_or(begun, |t| t.max(begun))
            });
            if quiet.elapsed() + pause >= timeout {
                self.note(false);
                return Err(self.gone(quiet.elapsed(), &why));
            }
            tokio::time::sleep(pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            pause = (pause * 2).min(self.timeout / 10);
        }
    }

    fn note(&self, good: bool) {
        *self.given_up.lock() = if good { None } else { Some(Instant::now()) };
    }

    /// After it was given up, a storage is only tried briefly.
    fn current_timeout(&self) -> Duration {
        let given_up = *self.given_up.lock();
        match given_up {
            Some(at) if at.elapsed() < self.timeout => self.timeout / 20,
            _ => self.timeout,
        }
    }

    fn gone(&self, quiet: Duration, why: &str) -> Error {
        let SftpLocation { host, port, .. } = &self.place;
        let message = format!(
            "storage {} did not answer correctly for {} s ({host}:{port}: {why}); check that it is running and reachable from this host",
            self.name,
            quiet.as_secs()
        );
        Error::unavailable(ErrorCode::StorageUnreachable, message)
    }

    async fn session(&self) -> Result<Arc<Session>> {
        let mut held = self.session.lock().await;
        if let Some(session) = &*held {
            return Ok(session.clone());
        }
        let opened = tokio::time::timeout(self.timeout / 3, self.open()).await;
        let slow = |_| Error::unavailable(ErrorCode::StorageUnreachable, "it does not answer");
        let session = Arc::new(opened.map_err(slow)??);
        Ok(held.insert(session).clone())
    }

    async fn drop_session(&self, broken: &Arc<Session>) {
        let mut held = self.session.lock().await;
        if held.as_ref().is_some_and(|s| Arc::ptr_eq(s, broken)) {
            *held = None;
        }
    }

    async fn open(&self) -> Result<Session> {
        let SftpLocation { host, port, user, host_key, .. } = &self.place;
        let login = Login::read(&self.secret)?;
        let pinned = self
            .known
            .get_or_try_init(|| host::pinned(Some(&self.name), host, *port, host_key))
            .await?;
        let to = outgoing::resolve(host, *port).await?;
        let wanted = ssh::fingerprint(pinned);
        let connected =
            ssh::connect(&to, Some(&wanted), Some(pinned.algorithm()), Some(self.timeout / 4))
                .await;
        let (mut ssh, _) =
            connected.map_err(|e| host::not_connected(Some(&self.name), host, &wanted, e))?;
        self.sign_in(&mut ssh, user, login).await?;
        let channel = ssh.channel_open_session().await.map_err(transient)?;
        channel.request_subsystem(true, "sftp").await.map_err(transient)?;
        // By age, from the moment a request is queued: what counts is whether the server is silent.
        let config = Config { request_timeout_secs: NEVER.as_secs(), ..Config::default() };
        let heard = LastProgress::new();
        let sftp = RawSftpSession::new_with_config(
            ActivityStream { inner: channel.into_stream(), heard: heard.clone() },
            config,
        );
        let version = sftp.init().await.map_err(transient)?;
        Ok(Session {
            sftp,
            pace: self.pace.clone(),
            heard,
            extensions: version.extensions,
            _ssh: ssh,
        })
    }

    async fn sign_in(&self, ssh: &mut Connection, user: &str, login: Login<'_>) -> Result<()> {
        let key = match login {
            Login::Key(key) => *key,
            Login::Password(password)
                if ssh::password_fits(ssh, user, password).await.map_err(transient)? =>
            {
                return Ok(());
            }
            Login::Password(_) => {
                return Err(Error::forbidden(format!(
                    "storage {}: {} rejected the password of {user}; enter the right one",
                    self.name, self.place.host
                )));
            }
        };
        match ssh::key_fits(ssh, user, key).await.map_err(transient)? {
            true => Ok(()),
            false => Err(Error::forbidden(format!(
                "storage {}: {} rejected the SSH key of {user}; add its public key to the user's authorized_keys there",
                self.name, self.place.host
            ))),
        }
    }
}

/// What logs in.
enum Login<'a> {
    Key(Box<PrivateKey>),
    Password(&'a str),
}

impl Login<'_> {
    fn read(secret: &Secret) -> Result<Login<'_>> {
        if let Some(password) = secret.reveal().strip_prefix(PASSWORD_PREFIX) {
            return Ok(Login::Password(password));
        }
        Ok(Login::Key(Box::new(ssh::private_key(secret.reveal())?)))
    }
}

const NEVER: Duration = Duration::from_secs(7 * 24 * 3600);

/// Notes whenever something comes.
struct ActivityStream<S> {
    inner: S,
    heard: LastProgress,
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
            self.heard.touch();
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

/// What a server says of a request it did not do, by the protocol's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SftpStatus {
    End,
    NoSuchFile,
    Denied,
    NoConnection,
    Other,
}

/// `None` where it is no answer of the server's.
pub fn said(fault: &Fault) -> Option<SftpStatus> {
    let Fault::Status(status) = fault else { return None };
    Some(match status.status_code as u32 {
        1 => SftpStatus::End,
        2 => SftpStatus::NoSuchFile,
        3 => SftpStatus::Denied,
        6 | 7 => SftpStatus::NoConnection,
        _ => SftpStatus::Other,
    })
}

fn is_lost(fault: &Fault) -> bool {
    said(fault) == Some(SftpStatus::NoConnection)
}
