//! The HTTP client for a channel or repository and its mirrors, with retries and resumption.

use crate::{
    cache::{Cache, PartialFile},
    mirror::{Mirror, channel_urls},
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorCode, Result, build::Package};
use reqwest::{Client, Response, Url, header::RANGE};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit of attempts in a row that bring no new byte.
const MAX_STALLED_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);
pub(crate) const REPOSITORY_HINT: &str = "check the network and the proxy variables of Mainstay, or \
    name a mirror with --engine-repositories; without internet, see `mainstay engine bundle --help`";

fn client() -> Result<Client> {
    let builder = Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .user_agent("mainstay");
    mainstay_https::trust(builder, []).build().map_err(|e| download_error(&e.without_url()))
}

#[derive(Clone)]
pub(crate) struct ChannelClient<'a> {
    client: Client,
    /// The addresses to try, in order. There is at least one.
    channels: Vec<Url>,
    pub progress: &'a Progress,
}

impl<'a> ChannelClient<'a> {
    pub fn new(mirror: Option<&Mirror>, progress: &'a Progress) -> Result<ChannelClient<'a>> {
        ChannelClient::at(channel_urls(mirror), progress)
    }

    pub fn at(channels: Vec<Url>, progress: &'a Progress) -> Result<ChannelClient<'a>> {
        Ok(ChannelClient { client: client()?, channels, progress })
    }

    /// The same client for other addresses.
    pub fn redirected(&self, channels: Vec<Url>) -> ChannelClient<'a> {
        ChannelClient { channels, ..self.clone() }
    }

    /// Returns the channel's origin, without the password and the path, which may be secret.
    pub fn origin(&self) -> String {
        self.channels[0].origin().ascii_serialization()
    }

    pub fn require_not_cancelled(&self) -> Result<()> {
        if self.progress.is_cancelled() {
            Err(Error::conflict(ErrorCode::Cancelled, "the download was cancelled"))
        } else {
            Ok(())
        }
    }

    /// Downloads a file of unknown size into memory.
    pub async fn receive_small(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>> {
        let attempt = || async {
            let mut response = self.request(path, 0).await?;
            let mut content = vec![];
            while let Some(chunk) =
                response.chunk().await.map_err(|e| download_error(&e.without_url()))?
            {
                self.require_not_cancelled()?;
                content.extend_from_slice(&chunk);
                if content.len() > max_bytes {
                    return Err(Error::integrity(format!("{path} is too large")));
                }
            }
            Ok(content)
        };
        for attempts in 1..MAX_STALLED_ATTEMPTS {
            match attempt().await {
                Err(e) if e.is_transient() => tokio::time::sleep(RETRY_DELAY * attempts).await,
                result => return result,
            }
        }
        attempt().await
    }

    /// Downloads a package, and resumes after an interruption. The checksum is not verified yet.
    pub async fn receive(&self, package: &Package, cache: &Cache) -> Result<PartialFile> {
        let mut file = cache.begin()?;
        let mut attempts = 0;
        loop {
            let before = file.size();
            match self.receive_rest(package, &mut file).await {
                Ok(()) => return Ok(file),
                Err(e) if e.is_transient() => {
                    attempts = if file.size() > before { 1 } else { attempts + 1 };
                    if attempts == MAX_STALLED_ATTEMPTS {
                        return Err(Error::failed(ErrorCode::DownloadFailed, e.message));
                    }
                    tokio::time::sleep(RETRY_DELAY * attempts).await;
                }
                Err(e) => return Err(e),
            }
        }
    }

    /// Makes one attempt to download the bytes that `file` still lacks.
    async fn receive_rest(&self, package: &Package, file: &mut PartialFile) -> Result<()> {
        let mut response = self.request(&package.path, file.size()).await?;
        // A server without support for ranges sends the whole file again.
        let mut skip = if response.status().as_u16() == 206 { 0 } else { file.size() };
        while let Some(chunk) =
            response.chunk().await.map_err(|e| download_error(&e.without_url()))?
        {
            self.require_not_cancelled()?;
            let skipped = skip.min(chunk.len() as u64);
            skip -= skipped;
            file.write(&chunk[skipped as usize..])?;
            self.progress.add(chunk.len() as u64 - skipped);
            if file.size() > package.size {
                return Err(Error::integrity(format!(
                    "{} is larger than its build lists",
                    package.path
                )));
            }
        }
        match file.size() < package.size {
            true => Err(Error::unavailable(
                ErrorCode::DownloadFailed,
                format!("{} ends before its end", package.path),
            )),
            false => Ok(()),
        }
    }

    /// Requests `path` from `offset` on. Without an answer, and after 403 or 404, the next address is
    /// tried. The error is transient for a network failure, 429 and server errors.
    pub async fn request(&self, path: &str, offset: u64) -> Result<Response> {
        let mut status = 0;
        let mut failure = None;
        for channel in &self.channels {
            let request = self.client.get(format!("{channel}{path}"));
            let request = if offset == 0 {
                request
            } else {
                request.header(RANGE, format!("bytes={offset}-"))
            };
            let response = match request.send().await {
                Ok(response) => response,
                Err(e) => {
                    failure.get_or_insert(download_error(&e.without_url()));
                    continue;
                }
            };
            status = response.status().as_u16();
            match status {
                200 | 206 => return Ok(response),
                403 | 404 => {}
                _ => break,
            }
        }
        // The status is still 0 if no address has answered.
        if let Some(e) = failure.filter(|_| status == 0) {
            return Err(e);
        }
        let message = format!("the server answered {status} for {path}");
        Err(if status == 429 || status >= 500 {
            Error::unavailable(ErrorCode::DownloadFailed, message)
        } else {
            Error::failed(ErrorCode::DownloadFailed, message)
        })
    }
}

/// Returns a transient error with the text of the innermost cause.
pub(crate) fn download_error(e: &(dyn std::error::Error + 'static)) -> Error {
    let cause = std::iter::successors(Some(e), |e| e.source()).last().unwrap_or(e);
    Error::unavailable(ErrorCode::DownloadFailed, cause.to_string())
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}
