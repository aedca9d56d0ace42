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
    requests::storages::{self, deleted},
};
use mainstay_drivers::storage::StorageSpec;
use mainstay_model::{Error, Secret, Time};
use mainstay_recovery::advice;
use std::path::{Path, PathBuf};

/// Who looks: the server that is meant, else this process.
pub(super) struct RepositoryFinder<'a> {
    pub server: Option<&'a Session>,
    pub key: &'a Secret,
    pub as_of: Option<Time>,
}

impl RepositoryFinder<'_> {
    async fn incidents(&self, from: Source) -> Outcome<Vec<Incident>> {
        let Some(s) = self.server else {
            return Ok(recovery::storages::incidents(&spec(from, None)?).await?);
        };
        let (storage, place) = from.parts();
        let found =
            s.send(&routes::look_for_deletions(&LookForDeletions { storage, place })).await?;
        Ok(found
            .items
            .into_iter()
            .map(|item| Incident { as_of: item.as_of, detail: item.detail })
            .collect())
    }

    /// What is left after a deletion may look like a complete, but older, set of backups.
    pub async fn warn_of_deletions(&self, from: &Source, is_one_of_several: bool) {
        if matches!(from, Source::Place(place) if place.kind != "s3") {
            return;
        }
        let named =
            if is_one_of_several { format!("--from {} ", from.name()) } else { String::new() };
        match self.incidents(from.clone()).await {
            Err(why) => note(format!("could not search for deleted backups: {}", why.message)),
            Ok(found) => {
                for Incident { as_of, detail } in found
                    .into_iter()
                    .filter(|i| self.as_of.is_none_or(|time| i.as_of < time))
                    .take(3)
                {
                    let flag = deletions::flag(as_of);
                    note(format!(
                        "warning: {detail}. To read the bucket as it was before, repeat this command with {named}{flag}"
                    ));
                }
            }
        }
    }

    async fn at(&self, from: Source) -> Outcome<Vec<FoundRepositoryView>> {
        let Some(s) = self.server else {
            return Ok(recovery::storages::look(&spec(from, self.as_of)?, self.key)
                .await?
                .into_iter()
                .map(mainstay_api::found)
                .collect());
        };
        let (storage, place) = from.parts();
        let body = LookForBackups {
            storage,
            place,
            key: self.key.reveal().to_string(),
            as_of: self.as_of.map(|time| time.to_string()),
        };
        Ok(s.send(&routes::look_for_backups(&body)).await?.items)
    }

    /// Of several, those that can be looked into; with none of them the last one's trouble.
    async fn each(&self, sources: &[Source]) -> Outcome<Vec<(usize, Vec<FoundRepositoryView>)>> {
        let mut all = vec![];
        let mut trouble = None;
        for (at, source) in sources.iter().enumerate() {
            match self.at(source.clone()).await {
                Ok(found) => all.push((at, found)),
                Err(why) if sources.len() == 1 => return Err(why),
                Err(why) => {
                    kit::left_out(source.name(), &why);
                    trouble = Some(why);
                }
            }
        }
        match trouble {
            Some(why) if all.is_empty() => Err(why),
            _ => Ok(all),
        }
    }

    pub async fn all(&self, sources: &[Source]) -> Outcome<Vec<FoundRepositoryView>> {
        let mut all = vec![];
        for (at, found) in self.each(sources).await? {
            let storage = (sources.len() > 1).then(|| sources[at].name().to_string());
            all.extend(
                found.into_iter().map(|f| FoundRepositoryView { storage: storage.clone(), ..f }),
            );
        }
        Ok(all)
    }

    /// The one there is, else the one with the newest of what is wanted.
    pub async fn choose(
        &self,
        mut sources: Vec<Source>,
        what: &kit::KitTarget<'_>,
        backup: Option<&str>,
    ) -> Outcome<Source> {
        if sources.len() > 1 {
            let at =
                kit::newest(&self.each(&sources).await?, what, backup).map_err(
                    |none| match what {
                        kit::KitTarget::ControlPlane => Failure::new(
                            none.exit,
                            format!("{}; {}", none.message, advice::for_control_plane(self.key)),
                        ),
                        kit::KitTarget::Cluster(_) => none,
                    },
                )?;
            sources = vec![sources.swap_remove(at)];
            note(format!("restoring from storage {}", sources[0].name()));
        }
        sources.pop().ok_or_else(|| Failure::usage("no storage is given"))
    }
}

/// Where from.
#[derive(Clone)]
pub(super) enum Source {
    /// A storage of the server.
    Storage(String),
    Place(Box<AddStorage>),
}

impl Source {
    fn name(&self) -> &str {
        match self {
            Source::Storage(name) => name,
            Source::Place(place) => &place.name,
        }
    }

    pub fn parts(self) -> (Option<String>, Option<AddStorage>) {
        match self {
            Source::Storage(name) => (Some(name), None),
            Source::Place(place) => (None, Some(*place)),
        }
    }
}

/// What was named; with a kit and nothing named, every storage of it.
pub(super) fn sources(
    from: Option<&str>,
    place: Option<LocationArgs>,
    kit: Vec<AddStorage>,
    of_a_server: bool,
) -> Outcome<Vec<Source>> {
    if let Some(named) = kit.iter().find(|s| from == Some(s.name.as_str())) {
        return Ok(vec![Source::Place(Box::new(named.clone()))]);
    }
    if from.is_some() || place.is_some() {
        return Ok(vec![source(from, place, of_a_server)?]);
    }
    if kit.is_empty() {
        return Err(Failure::usage(
            "the location of the backups is missing: use --from or --kind, or a recovery kit as --key",
        ));
    }
    Ok(kit.into_iter().map(|s| Source::Place(Box::new(s))).collect())
}

/// For `--all`: each storage to try, and whether it is off-site. One that the user names counts as
/// such.
pub(super) async fn specs(
    a: Recover,
    kit: Vec<AddStorage>,
    key: &Secret,
) -> Outcome<Vec<(StorageSpec, bool)>> {
    let is_named = a.from.is_some() || a.place.is_some();
    let sources = sources(a.from.as_deref(), a.place, kit, false)?;
    let as_of = input::moment("--as-of", a.as_of)?
        .map(|time| deleted::past_time(&time, now()))
        .transpose()?;
    let mut specs = vec![];
    for source in &sources {
        let Source::Place(place) = source else { continue };
        if !is_named && (place.kind == "snapshot" || as_of.is_some() && place.kind != "s3") {
            continue;
        }
        let spec = spec(source.clone(), as_of)?;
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

/// A place that is no storage yet gets a name of its own should it become one.
fn source(from: Option<&str>, place: Option<LocationArgs>, of_a_server: bool) -> Outcome<Source> {
    let name = format!("recovered-{:08x}", rand::random::<u32>());
    if let Some(place) = place {
        return Ok(Source::Place(Box::new(mainstay_cli::commands::storage::body(name, place)?)));
    }
    let from = from.unwrap_or_default();
    let path = match of_a_server {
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

pub(super) fn spec(from: Source, as_of: Option<Time>) -> Outcome<StorageSpec> {
    match from {
        Source::Place(place) => {
            let spec = storages::unlisted(&mainstay_api::new_storage(*place)?)?;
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
