//! `mainstay engine install`, `update`, `verify`, `remove` and `list --available`

use crate::{
    args::engine::{ExtensionArgs, Install},
    exit::{Exit, Failure, Outcome},
    output::{Format, Row, Show, clean, note, word},
    progress::byte_bar,
    session::Session,
};
use mainstay_api_types::{
    BuildCheck, BuildOnHosts, BuildState, DumpPart, EngineBuild, InstallEngines, UpdateEngines,
    output::EnginesUpdated, routes,
};
use mainstay_model::{amount::approximate_size, build, text::pluralize};
use std::path::Path;
use tokio::io::AsyncReadExt;

const PART: u64 = 512 << 10;
/// How many differences a row shows.
const SHOWN: usize = 3;

pub(crate) async fn list(s: &Session) -> Outcome<()> {
    let all = s.list(routes::list_engine_builds()).await?;
    s.show(&all)?;
    if s.format() != Format::Json {
        warn(&Vec::from_iter(all.iter().map(BuildOnHosts::build)));
        note(
            "to install one: mainstay engine install NAME@VERSION [--with EXTENSION]; for other engines: mainstay engine list",
        );
    }
    Ok(())
}

/// Says which of the builds have known vulnerabilities.
pub fn warn<'a>(builds: impl IntoIterator<Item = &'a EngineBuild>) {
    for warning in builds.into_iter().filter_map(EngineBuild::warning) {
        note(format!("warning: {}", clean(&warning)));
    }
}

pub(crate) async fn update(s: &Session, engine: Option<String>) -> Outcome<()> {
    let Some(done) = s.result(routes::update_engines(&UpdateEngines { engine })).await? else {
        return Ok(());
    };
    s.show(&done)?;
    if !done.removed.is_empty() {
        note(format!(
            "removed {} that nothing needs",
            pluralize(done.removed.len() as u64, "old build")
        ));
    }
    if !done.builds.is_empty() {
        note("next, for each cluster: mainstay cluster upgrade NAME");
    }
    Ok(())
}

/// The engines as the API takes them. Extensions go to those of them that have builds with any.
pub fn specs(engines: &[Vec<String>], with: &ExtensionArgs, known: &[EngineBuild]) -> Vec<String> {
    let mut specs: Vec<String> = vec![];
    for word in engines.iter().flatten() {
        // `postgres 18` means one engine.
        match specs.last_mut().filter(|last| {
            !last.contains('@')
                && word.bytes().all(|b| b.is_ascii_digit() || b == b'.')
                && !build::is_build_id(word)
        }) {
            Some(last) => *last += &format!("@{word}"),
            None => specs.push(word.clone()),
        }
    }
    let takes_extensions = |spec: &String| {
        build::matching_builds(spec, known).iter().any(|build| !build.extensions.is_empty())
    };
    let to_all = !specs.iter().any(takes_extensions);
    specs
        .into_iter()
        .filter_map(|spec| {
            if to_all || takes_extensions(&spec) { with.version(Some(spec)) } else { Some(spec) }
        })
        .collect()
}

pub(crate) async fn install(s: &Session, a: Install) -> Outcome<()> {
    let engines = match &a.from {
        None => specs(
            &a.engines,
            &a.with,
            &Vec::from_iter(
                s.list(routes::list_engine_builds()).await?.iter().map(BuildOnHosts::build),
            ),
        ),
        Some(file) => {
            let Some(found) = upload(s, file).await? else { return Ok(()) };
            let named = specs(&a.engines, &a.with, &found)
                .iter()
                .map(|spec| build::choose_build(spec, &found))
                .collect::<Result<Vec<_>, _>>();
            let has = || found.iter().map(EngineBuild::label).collect::<Vec<_>>().join(", ");
            let named = named.map_err(|_| {
                Failure::usage(format!(
                    "{} does not have all of that; it has {}",
                    file.display(),
                    has()
                ))
            })?;
            (if named.is_empty() { found } else { named })
                .into_iter()
                .map(|build| build.id)
                .collect()
        }
    };
    let ask = routes::install_engine(&InstallEngines { engines, hosts: a.hosts.concat() });
    if !s.is_dry_run() {
        s.plan(&ask).await?.summary.iter().skip(1).for_each(|line| note(clean(line)));
    }
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    if done.repaired > 0 {
        note(format!(
            "repaired {}; restart the clusters that run on the build",
            pluralize(done.repaired, "file")
        ));
    }
    let mut installed = s.list(routes::list_engine_builds()).await?;
    installed.retain(|build| done.builds.contains(&build.id));
    s.show(&installed)
}

/// The builds in the file. `None` in a dry run.
async fn upload(s: &Session, file: &Path) -> Outcome<Option<Vec<EngineBuild>>> {
    let unreadable =
        |e: std::io::Error| Failure::usage(format!("cannot read {}: {e}", file.display()));
    let mut from = tokio::fs::File::open(file).await.map_err(unreadable)?;
    let found = from.metadata().await.map_err(unreadable)?;
    if found.is_dir() {
        return Err(Failure::usage(format!(
            "{} is a directory; name the bundle or the .tar.gz itself",
            file.display()
        )));
    }
    let id = format!("{:032x}", rand::random::<u128>());
    let import = routes::import_engine(&id);
    if s.is_dry_run() {
        s.unchecked(
            import,
            &format!(
                "upload {} ({}) and install its builds",
                file.display(),
                approximate_size(found.len())
            ),
        )
        .await?;
        return Ok(None);
    }
    let mut offset = 0;
    let bar = byte_bar(found.is_file().then_some(found.len()));
    loop {
        let mut data = vec![];
        let length =
            (&mut from).take(PART).read_to_end(&mut data).await.map_err(unreadable)? as u64;
        s.send(&routes::upload_engine(&id, &DumpPart { offset, data })).await?;
        offset += length;
        bar.iter().for_each(|bar| bar.set_position(offset));
        if length < PART {
            drop(bar);
            note(format!("{} uploaded", approximate_size(offset)));
            return Ok(Some(s.send(&import).await?.items));
        }
    }
}

pub(crate) async fn verify(s: &Session, engines: Vec<String>) -> Outcome {
    let all = s.list(routes::list_engine_builds()).await?;
    let installed: Vec<EngineBuild> =
        all.iter().filter(|build| !build.hosts.is_empty()).map(BuildOnHosts::build).collect();
    let mut ids: Vec<String> = if engines.is_empty() {
        installed.iter().map(|build| build.id.clone()).collect()
    } else {
        vec![]
    };
    for spec in specs(&[engines], &ExtensionArgs::default(), &[]) {
        let found = build::matching_builds(&spec, &installed);
        // The server says why there is none.
        ids.extend(if found.is_empty() {
            vec![spec]
        } else {
            found.into_iter().map(|build| build.id).collect()
        });
    }
    let mut checks = vec![];
    for id in ids {
        checks.extend(s.send(&routes::verify_engine(&id)).await?.items);
    }
    s.show(&checks)?;
    match [BuildState::Changed, BuildState::Unknown]
        .iter()
        .find_map(|state| checks.iter().find(|check| check.state == *state))
    {
        None => Ok(Exit::Done),
        Some(BuildCheck { build, host, state: BuildState::Changed, .. }) => {
            let repair = format!("mainstay engine install {build} --host {host}");
            Err(Failure::new(
                Exit::Integrity,
                format!(
                    "files of {build} were changed; to repair them, run `{repair}` and restart its clusters"
                ),
            ))
        }
        Some(BuildCheck { host, .. }) => {
            Err(Failure::new(Exit::Failed, format!("host {host} could not be checked")))
        }
    }
}

pub(crate) async fn remove(s: &Session, engine: &str) -> Outcome<()> {
    match s.perform(routes::remove_engine(engine)).await? {
        Some(done) if s.format() == Format::Json => s.show(&done),
        Some(_) => crate::output::write(&format!("{} is removed", clean(engine))),
        None => Ok(()),
    }
}

impl Show for EnginesUpdated {
    fn people(&self) -> String {
        if self.summary.is_empty() {
            BuildCheck::NONE.into()
        } else {
            clean(&self.summary.join("\n"))
        }
    }
}

impl Row for BuildOnHosts {
    const NONE: &'static str = "Mainstay has no builds for this kind of processor";
    const HEADER: &'static [&'static str] =
        &["name", "version", "with", "build", "download", "disk", "replaced by", "installed on"];
    fn cells(&self) -> Vec<String> {
        let or_dash = |text: String| if text.is_empty() { "-".into() } else { text };
        let hosts: Vec<String> = self
            .hosts
            .iter()
            .cloned()
            .chain(self.unknown_hosts.iter().map(|host| format!("{host} (unknown)")))
            .collect();
        let download = if self.download_bytes == 0 {
            String::new()
        } else {
            approximate_size(self.download_bytes)
        };
        [
            self.name.clone(),
            self.version.clone(),
            self.extensions.join(", "),
            self.id.clone(),
            download,
            approximate_size(self.disk_bytes),
            self.replaced_by.clone().unwrap_or_default(),
            hosts.join(", "),
        ]
        .map(or_dash)
        .into()
    }
}

impl Row for BuildCheck {
    const NONE: &'static str = "no builds are installed; packages of the machine are not checked";
    const HEADER: &'static [&'static str] = &["build", "host", "state", "details"];
    fn cells(&self) -> Vec<String> {
        let more = if self.details.len() > SHOWN { "; and more" } else { "" };
        let details = clean(&self.details[..self.details.len().min(SHOWN)].join("; "));
        vec![self.build.clone(), self.host.clone(), word(&self.state), format!("{details}{more}")]
    }
}
