//! `mainstay engine install`, `update`, `verify`, `remove` and `list --available`

use crate::{
    args::engine::{ExtensionArgs, Install},
    exit::{Exit, Failure, Outcome},
    output::{Format, Row, Show, clean, note, variant_name},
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

const UPLOAD_PART_BYTES: u64 = 512 << 10;
/// How many differences a row shows.
const MAX_DETAILS: usize = 3;

pub(crate) async fn list(session: &Session) -> Outcome<()> {
    let builds = session.list(routes::list_engine_builds()).await?;
    session.show(&builds)?;
    if session.format() != Format::Json {
        warn_of_vulnerabilities(&Vec::from_iter(builds.iter().map(BuildOnHosts::build)));
        note(
            "a build marked \"newest\" gets the packages that its source has when you install it\nto install one: mainstay engine install NAME@VERSION [--with EXTENSION]; for other engines: mainstay engine list",
        );
    }
    Ok(())
}

/// Says which of the builds have known vulnerabilities.
pub fn warn_of_vulnerabilities<'a>(builds: impl IntoIterator<Item = &'a EngineBuild>) {
    for warning in builds.into_iter().filter_map(EngineBuild::warning) {
        note(format!("warning: {}", clean(&warning)));
    }
}

pub(crate) async fn update(session: &Session, engine: Option<String>) -> Outcome<()> {
    let result =
        session.perform_for_result(routes::update_engines(&UpdateEngines { engine })).await?;
    session.show(&result)?;
    if !result.removed.is_empty() {
        note(format!(
            "removed {} that nothing needs",
            pluralize(result.removed.len() as u64, "old build")
        ));
    }
    if !result.builds.is_empty() {
        note("next, for each cluster: mainstay cluster upgrade NAME");
    }
    Ok(())
}

/// Converts the engines on the command line to the API's form. `--with` applies to the engines that
/// have builds with extensions, or to all if none has.
pub fn engine_specs(
    engines: &[Vec<String>],
    with: &ExtensionArgs,
    known: &[EngineBuild],
) -> Vec<String> {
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
    let applies_to_all = !specs.iter().any(takes_extensions);
    specs
        .into_iter()
        .filter_map(|spec| {
            if applies_to_all || takes_extensions(&spec) {
                with.version(Some(spec))
            } else {
                Some(spec)
            }
        })
        .collect()
}

/// Installs the named engines. With `--from`, it uploads that file and installs the named builds in
/// it, or all of them if none is named.
pub(crate) async fn install(session: &Session, args: Install) -> Outcome<()> {
    let engines = match &args.from {
        None => engine_specs(
            &args.engines,
            &args.with,
            &Vec::from_iter(
                session.list(routes::list_engine_builds()).await?.iter().map(BuildOnHosts::build),
            ),
        ),
        Some(file) => {
            let uploaded = upload(session, file).await?;
            let chosen = engine_specs(&args.engines, &args.with, &uploaded)
                .iter()
                .map(|spec| build::choose_build(spec, &uploaded))
                .collect::<Result<Vec<_>, _>>();
            let labels = || uploaded.iter().map(EngineBuild::label).collect::<Vec<_>>().join(", ");
            let chosen = chosen.map_err(|_| {
                Failure::usage(format!(
                    "{} does not have all of that; it has {}",
                    file.display(),
                    labels()
                ))
            })?;
            (if chosen.is_empty() { uploaded } else { chosen })
                .into_iter()
                .map(|build| build.id)
                .collect()
        }
    };
    let request = routes::install_engine(&InstallEngines { engines, hosts: args.hosts.concat() });
    // Lists the builds. The first line of the plan's summary is only their heading.
    if !session.is_dry_run() {
        session.plan(&request).await?.summary.iter().skip(1).for_each(|line| note(clean(line)));
    }
    let result = session.perform_for_result(request).await?;
    if result.repaired > 0 {
        note(format!(
            "repaired {}; restart the clusters that run on the build",
            pluralize(result.repaired, "file")
        ));
    }
    let mut installed = session.list(routes::list_engine_builds()).await?;
    installed.retain(|build| result.builds.contains(&build.id));
    session.show(&installed)
}

/// Uploads a bundle in parts and returns its builds.
async fn upload(session: &Session, file: &Path) -> Outcome<Vec<EngineBuild>> {
    let unreadable =
        |e: std::io::Error| Failure::usage(format!("cannot read {}: {e}", file.display()));
    let mut reader = tokio::fs::File::open(file).await.map_err(unreadable)?;
    let metadata = reader.metadata().await.map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(Failure::usage(format!(
            "{} is a directory; name the bundle or the .tar.gz itself",
            file.display()
        )));
    }
    let id = format!("{:032x}", rand::random::<u128>());
    let size = approximate_size(metadata.len());
    session.describe_if_dry_run(&format!(
        "upload {} ({size}) and install its builds",
        file.display()
    ))?;
    let mut offset = 0;
    let bar = byte_bar(metadata.is_file().then_some(metadata.len()));
    loop {
        let mut data = vec![];
        let length = (&mut reader)
            .take(UPLOAD_PART_BYTES)
            .read_to_end(&mut data)
            .await
            .map_err(unreadable)? as u64;
        session.send(&routes::upload_engine(&id, &DumpPart { offset, data })).await?;
        offset += length;
        bar.iter().for_each(|bar| bar.set_position(offset));
        if length < UPLOAD_PART_BYTES {
            drop(bar);
            note(format!("{} uploaded", approximate_size(offset)));
            return Ok(session.send(&routes::import_engine(&id)).await?.items);
        }
    }
}

/// Checks the files of the named builds, or of all installed ones. Changed files decide the exit
/// code before a host that could not be checked does.
pub(crate) async fn verify(session: &Session, engines: Vec<String>) -> Outcome<()> {
    let builds = session.list(routes::list_engine_builds()).await?;
    let installed: Vec<EngineBuild> =
        builds.iter().filter(|build| !build.hosts.is_empty()).map(BuildOnHosts::build).collect();
    let mut ids: Vec<String> = if engines.is_empty() {
        installed.iter().map(|build| build.id.clone()).collect()
    } else {
        vec![]
    };
    for spec in engine_specs(&[engines], &ExtensionArgs::default(), &[]) {
        let matching = build::matching_builds(&spec, &installed);
        // A name that matches no installed build is sent as it is, and the server says why.
        ids.extend(if matching.is_empty() {
            vec![spec]
        } else {
            matching.into_iter().map(|build| build.id).collect()
        });
    }
    let mut checks = vec![];
    for id in ids {
        checks.extend(session.send(&routes::verify_engine(&id)).await?.items);
    }
    session.show(&checks)?;
    let changed = checks.iter().find(|check| check.state == BuildState::Changed);
    match changed.or_else(|| checks.iter().find(|check| check.state != BuildState::Intact)) {
        None => Ok(()),
        Some(BuildCheck { build, host, .. }) if changed.is_some() => {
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

pub(crate) async fn remove(session: &Session, engine: &str) -> Outcome<()> {
    let operation = session.perform(routes::remove_engine(engine)).await?;
    match session.format() {
        Format::Json => session.show(&operation),
        _ => crate::output::write(&format!("{} is removed", clean(engine))),
    }
}

impl Show for EnginesUpdated {
    fn to_text(&self) -> String {
        if self.summary.is_empty() {
            BuildCheck::EMPTY_MESSAGE.into()
        } else {
            clean(&self.summary.join("\n"))
        }
    }
}

impl Row for BuildOnHosts {
    const EMPTY_MESSAGE: &'static str = "Mainstay has no builds for this kind of processor";
    const HEADER: &'static [&'static str] = &[
        "name",
        "version",
        "with",
        "build",
        "download",
        "disk",
        "replaced by",
        "installed on",
        "source",
    ];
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
            describe_extensions(&self.extensions),
            if self.unresolved { "newest".into() } else { self.id.clone() },
            download,
            approximate_size(self.disk_bytes),
            self.replaced_by.clone().unwrap_or_default(),
            hosts.join(", "),
            self.source.clone().unwrap_or_default(),
        ]
        .map(or_dash)
        .into()
    }
}

/// Shortens a long list to the extensions by which people choose a build.
fn describe_extensions(extensions: &[String]) -> String {
    let (mut named, others): (Vec<&str>, Vec<&str>) = extensions
        .iter()
        .map(String::as_str)
        .partition(|name| ["pgvector", "postgis"].contains(name));
    if others.len() <= 1 {
        return extensions.join(", ");
    }
    let more = format!("{} more", others.len());
    named.push(&more);
    named.join(", ")
}

impl Row for BuildCheck {
    const EMPTY_MESSAGE: &'static str =
        "no builds are installed; packages of the machine are not checked";
    const HEADER: &'static [&'static str] = &["build", "host", "state", "details"];
    fn cells(&self) -> Vec<String> {
        let more = if self.details.len() > MAX_DETAILS { "; and more" } else { "" };
        let details = clean(&self.details[..self.details.len().min(MAX_DETAILS)].join("; "));
        vec![
            self.build.clone(),
            self.host.clone(),
            variant_name(&self.state),
            format!("{details}{more}"),
        ]
    }
}
