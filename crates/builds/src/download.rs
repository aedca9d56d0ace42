//! Downloads the packages of a build from its channel or repositories, or from their mirrors.

use crate::{
    cache::Cache,
    catalogue::Catalogue,
    channel_client::{ChannelClient, REPOSITORY_HINT},
};
use futures::{StreamExt, TryStreamExt, stream};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    build::{Build, Package},
};

const CONCURRENCY: usize = 4;
const CHANNEL_HINT: &str = "check the network and the proxy variables of Mainstay, or start it with \
    --engine-mirror; without internet, see `mainstay engine bundle --help`";

/// Downloads the build's missing files into the cache. Proxy variables and the machine's CA
/// certificates apply.
pub async fn download(
    build: &Build,
    cache: &Cache,
    catalogue: &Catalogue,
    progress: &Progress,
) -> Result<()> {
    let missing = cache.missing(build);
    if missing.is_empty() {
        return Ok(());
    }
    if build.is_archive {
        let message = format!(
            "the archive of {} is no longer there; run `mainstay engine install --from FILE` with it",
            build.label()
        );
        return Err(Error::conflict(ErrorCode::EngineNotInstalled, message));
    }
    progress.start_phase(&format!("downloading {}", build.label()));
    progress.set_total(cache.missing_bytes(build));
    let channel = ChannelClient::new(catalogue.mirror.as_ref(), progress)?;
    let mut downloads = vec![];
    for package in missing {
        downloads.push(fetch(build, package, cache, catalogue, &channel));
    }
    stream::iter(downloads).buffer_unordered(CONCURRENCY).try_collect().await
}

async fn fetch(
    build: &Build,
    package: &Package,
    cache: &Cache,
    catalogue: &Catalogue,
    channel: &ChannelClient<'_>,
) -> Result<()> {
    let (source, path, hint) = match package.path.split_once('/').filter(|_| build.apt.is_some()) {
        Some((name, path)) => {
            let urls = catalogue.repositories.get(name)?.urls()?;
            let update = ActionKind::UpdateEngines.target(&build.name);
            let hint = format!(
                "if the repository has replaced the package, {update} finds the new one; otherwise {REPOSITORY_HINT}"
            );
            // S3, which serves some repositories, reads a plus as a space.
            (channel.redirected(urls), path.replace('+', "%2B"), Message::new(hint, [update]))
        }
        None => (channel.clone(), package.path.clone(), CHANNEL_HINT.into()),
    };
    let received = source.receive(&Package { path, ..package.clone() }, cache).await;
    received.and_then(|file| file.finish(package)).map_err(|e| match e.code {
        ErrorCode::DownloadFailed | ErrorCode::Integrity => e
            .context(format!("cannot download {} from {}", build.label(), source.origin()))
            .with_hint(hint),
        _ => e,
    })
}
