//! The storages that `mainstay recover` reads and the data directory that it fills, with or without
//! `--all`.

use super::kit;
use crate::{
    recovery,
    server::{data_dir, now},
};
use mainstay_api_types::{
    AddStorage, FoundRepositoryView, LookForBackups, LookForDeletions, routes,
};
use mainstay_cli::{
    args::{Common, recover::Recover, storage::LocationArgs},
    exit::{Failure, Outcome},
    input,
    output::note,
    session::Session,
};
use mainstay_control::{
    plan::storages::deletions::{self, Incident},
    requests::{
        restores,
        storages::{self, deleted},
    },
};
use mainstay_drivers::storage::StorageSpec;
use mainstay_model::{Error, Secret, Time};
use mainstay_recovery::advice;
use std::path::{Path, PathBuf};

/// The most warnings of deleted backups for one storage.
const MAX_DELETION_WARNINGS: usize = 3;

/// Searches storages for repositories, through the server if there is one, and else in this
/// process.
pub(super) struct RepositoryFinder<'a> {
    pub server: Option<&'a Session>,
    pub key: &'a Secret,
    pub as_of: Option<Time>,
}

impl RepositoryFinder<'_> {
    /// Returns the occasions on which backups were deleted in the source's bucket.
    async fn incidents(&self, source: Source) -> Outcome<Vec<Incident>> {
        let Some(session) = self.server else {
            return Ok(recovery::storages::find_incidents(&to_spec(source, None)?).await?);
        };
        let (storage, place) = source.parts();
        let deleted =
            session.send(&routes::look_for_deletions(&LookForDeletions { storage, place })).await?;
        Ok(deleted
            .items
            .into_iter()
            .map(|item| Incident { as_of: item.as_of, detail: item.detail })
            .collect())
    }

    /// Warns if backups were deleted in a bucket. What is left may look like a complete, but older,
    /// set of backups.
    pub async fn warn_of_deletions(&self, source: &Source, is_one_of_several: bool) {
        if matches!(source, Source::Place(place) if place.kind != "s3") {
            return;
        }
        let from_flag =
            if is_one_of_several { format!("--from {} ", source.name()) } else { String::new() };
        match self.incidents(source.clone()).await {
            Err(failure) => {
                note(format!("could not search for deleted backups: {}", failure.message))
            }
            Ok(incidents) => {
                for Incident { as_of, detail } in incidents
                    .into_iter()
                    .filter(|incident| self.as_of.is_none_or(|time| incident.as_of < time))
                    .take(MAX_DELETION_WARNINGS)
                {
                    let flag = deletions::format_as_of_flag(as_of);
                    note(format!(
                        "warning: {detail}. To read the bucket as it was before, repeat this command with {from_flag}{flag}"
                    ));
                }
            }
        }
    }

    async fn list_source(&self, source: Source) -> Outcome<Vec<FoundRepositoryView>> {
        let Some(session) = self.server else {
            return Ok(recovery::storages::find_repositories(
                &to_spec(source, self.as_of)?,
                self.key,
            )
            .await?
            .into_iter()
            .map(restores::view::found)
            .collect());
        };
        let (storage, place) = source.parts();
        let body = LookForBackups {
            storage,
            place,
            key: self.key.reveal().to_string(),
            as_of: self.as_of.map(|time| time.to_string()),
        };
        Ok(session.send(&routes::look_for_backups(&body)).await?.items)
    }

    /// Lists the repositories of each readable source, with its index. If no source can be read, it
    /// returns the last error.
    async fn list_each(
        &self,
        sources: &[Source],
    ) -> Outcome<Vec<(usize, Vec<FoundRepositoryView>)>> {
        let mut listings = vec![];
        let mut last_failure = None;
        for (index, source) in sources.iter().enumerate() {
            match self.list_source(source.clone()).await {
                Ok(repositories) => listings.push((index, repositories)),
                Err(failure) if sources.len() == 1 => return Err(failure),
                Err(failure) => {
                    kit::note_skipped(source.name(), &failure);
                    last_failure = Some(failure);
                }
            }
        }
        match last_failure {
            Some(failure) if listings.is_empty() => Err(failure),
            _ => Ok(listings),
        }
    }

    /// Lists the repositories of all readable sources. With several sources, each names its
    /// storage.
    pub async fn list_all(&self, sources: &[Source]) -> Outcome<Vec<FoundRepositoryView>> {
        let mut repositories = vec![];
        for (index, listed) in self.list_each(sources).await? {
            let storage = (sources.len() > 1).then(|| sources[index].name().to_string());
            repositories.extend(
                listed.into_iter().map(|repository| FoundRepositoryView {
                    storage: storage.clone(),
                    ..repository
                }),
            );
        }
        Ok(repositories)
    }

    /// Returns the only source, or else the one with the target's newest data.
    pub async fn choose(
        &self,
        mut sources: Vec<Source>,
        target: &kit::KitTarget<'_>,
        backup: Option<&str>,
    ) -> Outcome<Source> {
        if sources.len() > 1 {
            let index = kit::choose_newest(&self.list_each(&sources).await?, target, backup)
                .map_err(|not_found| match target {
                    kit::KitTarget::ControlPlane => Failure::new(
                        not_found.exit,
                        format!("{}; {}", not_found.message, advice::for_control_plane(self.key)),
                    ),
                    kit::KitTarget::Cluster(_) => not_found,
                })?;
            sources = vec![sources.swap_remove(index)];
            note(format!("restoring from storage {}", sources[0].name()));
        }
        sources.pop().ok_or_else(|| Failure::usage("no storage is given"))
    }
}

/// A storage to recover from.
#[derive(Clone)]
pub(super) enum Source {
    /// A storage of the server.
    Storage(String),
    /// A location with its credentials.
    Place(Box<AddStorage>),
}

impl Source {
    fn name(&self) -> &str {
        match self {
            Source::Storage(name) => name,
            Source::Place(place) => &place.name,
        }
    }

    /// Returns the fields `storage` and `place` of a request. Exactly one of them is set.
    pub fn parts(self) -> (Option<String>, Option<AddStorage>) {
        match self {
            Source::Storage(name) => (Some(name), None),
            Source::Place(place) => (None, Some(*place)),
        }
    }
}

/// Returns the storage that the options name, or else all storages of the kit.
pub(super) fn resolve_sources(
    from: Option<&str>,
    place: Option<LocationArgs>,
    kit: Vec<AddStorage>,
    has_server: bool,
) -> Outcome<Vec<Source>> {
    if let Some(named) = kit.iter().find(|storage| from == Some(storage.name.as_str())) {
        return Ok(vec![Source::Place(Box::new(named.clone()))]);
    }
    if from.is_some() || place.is_some() {
        return Ok(vec![named_source(from, place, has_server)?]);
    }
    if kit.is_empty() {
        return Err(Failure::usage(
            "the location of the backups is missing: use --from or --kind, or a kit as --key",
        ));
    }
    Ok(kit.into_iter().map(|storage| Source::Place(Box::new(storage))).collect())
}

/// Returns each storage that `--all` tries, and whether it is off-site. A storage that the user
/// names counts as off-site.
pub(super) async fn specs(
    args: Recover,
    kit: Vec<AddStorage>,
    key: &Secret,
) -> Outcome<Vec<(StorageSpec, bool)>> {
    let is_named = args.from.is_some() || args.place.is_some();
    let sources = resolve_sources(args.from.as_deref(), args.place, kit, false)?;
    let as_of = input::parse_time("--as-of", args.as_of)?
        .map(|time| deleted::parse_past_time(&time, now()))
        .transpose()?;
    let mut specs = vec![];
    for source in &sources {
        let Source::Place(place) = source else { continue };
        // Of a kit's storages, those of the kind `snapshot` are skipped. With `--as-of`, only
        // buckets are used, as no other storage can be read as of an earlier time.
        if !is_named && (place.kind == "snapshot" || as_of.is_some() && place.kind != "s3") {
            continue;
        }
        let spec = to_spec(source.clone(), as_of)?;
        let is_offsite = is_named
            || place.offsite.unwrap_or_else(|| {
                mainstay_control::plan::storages::location::is_remote(&spec.place)
            });
        // The kit also names the storages on the lost disk.
        if is_offsite || spec.place.directory().is_none_or(Path::exists) {
            RepositoryFinder { server: None, key, as_of }
                .warn_of_deletions(source, sources.len() > 1)
                .await;
            specs.push((spec, is_offsite));
        }
    }
    Ok(specs)
}

/// Builds the source that the options name. A location that is not a storage yet gets a random
/// name, in case it becomes one.
fn named_source(
    from: Option<&str>,
    place: Option<LocationArgs>,
    has_server: bool,
) -> Outcome<Source> {
    let name = format!("recovered-{:08x}", rand::random::<u32>());
    if let Some(place) = place {
        return Ok(Source::Place(Box::new(mainstay_cli::commands::storage::build_body(
            name, place,
        )?)));
    }
    let from = from.unwrap_or_default();
    // At a server, `--from` is the name of a storage unless it is an absolute path.
    let path = match has_server {
        true if !from.starts_with('/') => return Ok(Source::Storage(from.into())),
        true => from.into(),
        false => directory(from)?.to_string_lossy().into_owned(),
    };
    Ok(Source::Place(Box::new(AddStorage {
        name,
        kind: "local".into(),
        path: Some(path),
        ..AddStorage::default()
    })))
}

/// Converts a source to a storage that this process can open. Fails for a storage of a server.
pub(super) fn to_spec(source: Source, as_of: Option<Time>) -> Outcome<StorageSpec> {
    match source {
        Source::Place(place) => {
            let spec = storages::unsaved_spec(&storages::input::new_storage(*place)?)?;
            Ok(StorageSpec { place: spec.place.with_as_of(as_of)?, ..spec })
        }
        Source::Storage(name) => Err(Failure::usage(format!(
            "{name} is not a directory on this machine; if it is a storage of a server, use --server"
        ))),
    }
}

fn directory(from: &str) -> Outcome<PathBuf> {
    if !from.contains('/') && !Path::new(from).is_dir() {
        return Err(Failure::usage(format!(
            "{from} is not a directory on this machine; if it is a storage of a server, use --server"
        )));
    }
    Ok(std::path::absolute(from).map_err(Error::from)?)
}

pub(super) fn data_dir_of(common: &Common) -> PathBuf {
    common.data_dir.clone().unwrap_or_else(data_dir::default_path)
}
