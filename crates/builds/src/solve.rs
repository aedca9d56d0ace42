//! Chooses the packages of a build from the channel's index.
//!
//! The channel is the conda repository of packages, and a record is its index entry for one package
//! file. A build is a set of packages that runs one engine, and its recipe names the main ones. The
//! base is a build that Mainstay already knows: a result must follow the same recipe, and have no
//! package that is older than the base's.

use crate::{
    entry::{self, unsupported_error},
    recipes::{BaseBuild, package_name_in},
    releases::{PackageRelease, releases},
    repodata::{MAX_RECORDS, Repodata},
};
use mainstay_model::{
    Error, Result,
    build::{Build, Package, compare_versions},
    build_search::SearchOutcome,
    error::sanitize,
};
use rattler_conda_types::{
    GenericVirtualPackage, MatchSpec, PackageName, ParseMatchSpecOptions, RepoDataRecord, Version,
    package::BuildString,
};
use rattler_solve::{SolverImpl, SolverTask, resolvo::Solver};
use std::{collections::BTreeSet, time::Duration};

const SOLVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Each scan of the index follows new dependencies one level further.
const MAX_SCANS: usize = 20;
const OLDEST_KERNEL: &str = "4.18";
const MAX_REASON_CHARS: usize = 400;

/// Finds the newest patch release that can be solved, with the newest libraries. The second value
/// explains why a newer release was held back.
pub(crate) fn find_newest_build(
    base: &BaseBuild<'_>,
    repodata: &Repodata,
) -> Result<(SearchOutcome, Option<String>)> {
    let records = load_candidate_records(base, repodata)?;
    let entries = records
        .iter()
        .map(|record| &record.package_record)
        .filter(|entry| entry.name.as_normalized() == base.recipe.package());
    let mut versions: Vec<String> =
        entries.map(|entry| entry.version.as_str().into_owned()).collect();
    versions.sort_by(|a, b| compare_versions(b, a));
    versions.dedup();
    let mut held_back = None;
    for version in versions {
        match solve_version(base, &records, &version) {
            Ok(build) if base.is_replaced_by(&build) => {
                return Ok((found_outcome(base, build), held_back));
            }
            Ok(_) => return Ok((SearchOutcome::Current, held_back)),
            Err(e) => {
                held_back
                    .get_or_insert(format!("the channel has version {version}, but {}", e.message));
            }
        }
    }
    let missing = || {
        format!(
            "the channel lists neither version {} nor a later patch release",
            base.build.version
        )
    };
    Ok((SearchOutcome::Failed { why: held_back.unwrap_or_else(missing) }, None))
}

/// Returns the outcome for a found update, with the list of its new or changed packages.
fn found_outcome(base: &BaseBuild<'_>, build: Build) -> SearchOutcome {
    let change = |new: &PackageRelease<'_>| match base.packages.get(new.name) {
        Some(current) if current == new => None,
        Some(current) if current.version == new.version => {
            Some(format!("a rebuild of {} {}", new.name, new.version))
        }
        _ => Some(format!("{} {}", new.name, new.version)),
    };
    let changes = releases(&build).values().filter_map(change).collect();
    SearchOutcome::Found { build: Box::new(build), changes }
}

/// Returns the records that a successor of the build may have. Starting with all packages of the
/// build saves most scans.
fn load_candidate_records(
    base: &BaseBuild<'_>,
    repodata: &Repodata,
) -> Result<Vec<RepoDataRecord>> {
    let mut next: BTreeSet<String> =
        base.packages.keys().copied().chain(base.recipe.names()).map(String::from).collect();
    let mut seen = next.clone();
    let mut records = vec![];
    for _ in 0..MAX_SCANS {
        let is_patch_version = |release: &PackageRelease<'_>| {
            release.name != base.recipe.package() || base.is_patch_version(release.version)
        };
        let scanned = repodata.records(&|release| {
            next.contains(release.name) && is_patch_version(release) && base.allows_package(release)
        })?;
        let scanned = drop_unusable(base, scanned);
        let needed = scanned
            .iter()
            .flat_map(|record| &record.package_record.depends)
            .map(|spec| package_name_in(spec).to_string());
        // Names with two underscores stand for the machine, as `__glibc` does.
        next = needed.filter(|name| !name.starts_with("__") && !seen.contains(name)).collect();
        seen.extend(next.iter().cloned());
        records.extend(scanned);
        if next.is_empty() {
            return Ok(records);
        }
        if records.len() > MAX_RECORDS {
            break;
        }
    }
    Err(Error::integrity(format!(
        "the channel's index lists too many dependencies of {}",
        base.build.label()
    )))
}

/// Drops the packages that Python has to install, and the dependencies on unused packages.
fn drop_unusable(base: &BaseBuild<'_>, mut records: Vec<RepoDataRecord>) -> Vec<RepoDataRecord> {
    records.retain(|record| !record.package_record.noarch.is_python());
    for record in &mut records {
        record.package_record.depends.retain(|spec| {
            !base.recipes.unused.iter().any(|start| spec.starts_with(start.as_str()))
        });
    }
    records
}

/// Whether the packages that a backup lists could be an update of `base`: they include all that the
/// recipe names, and none is older than in `base`. This check needs no download of the index.
pub(crate) fn is_plausible_update(base: &BaseBuild<'_>, paths: &[String]) -> bool {
    let Some(listed) =
        paths.iter().map(|path| PackageRelease::parse(path)).collect::<Option<Vec<_>>>()
    else {
        return false;
    };
    base.recipe.names().all(|name| listed.iter().any(|release| release.name == name))
        && listed.iter().all(|release| base.allows_package(release))
}

/// Returns the build of exactly these packages. They are not solved again, because the channel
/// edits the dependencies of published packages. Each must have a name that `base` has, or be
/// needed by such a package, so that a backup cannot add other software.
pub(crate) fn build_from_listed_packages(
    base: &BaseBuild<'_>,
    paths: &[String],
    repodata: &Repodata,
) -> Result<Build> {
    let wanted: Vec<PackageRelease<'_>> =
        paths.iter().filter_map(|path| PackageRelease::parse(path)).collect();
    let mut records = drop_unusable(
        base,
        repodata.records(&|release| wanted.iter().any(|other| other == release))?,
    );
    records.retain(|record| paths.contains(&channel_path(record)));
    if let Some(path) =
        paths.iter().find(|path| records.iter().all(|record| channel_path(record) != **path))
    {
        return Err(unsupported_error(format!("the channel does not list {}", sanitize(path))));
    }
    let version = wanted
        .iter()
        .find(|release| release.name == base.recipe.package())
        .map_or("", |release| release.version);
    // Each name is accepted once, so a second package of the same name is refused too.
    let mut allowed_names = needed_names(base, &records);
    for release in &wanted {
        if !allowed_names.remove(release.name) {
            return Err(unsupported_error(format!(
                "it lists a package {} that {} does not need",
                sanitize(release.name),
                base.recipe.title
            )));
        }
    }
    assemble_build(base, records, version)
}

/// The names of the packages of `base`, and of all that they depend on through `records`.
fn needed_names(base: &BaseBuild<'_>, records: &[RepoDataRecord]) -> BTreeSet<String> {
    let mut needed = BTreeSet::new();
    let mut next: Vec<&str> = base.packages.keys().copied().chain(base.recipe.names()).collect();
    while let Some(name) = next.pop() {
        if needed.insert(name.to_string()) {
            let entries = records
                .iter()
                .map(|record| &record.package_record)
                .filter(|entry| entry.name.as_normalized() == name);
            next.extend(entries.flat_map(|entry| &entry.depends).map(|spec| package_name_in(spec)));
        }
    }
    needed
}

fn channel_path(record: &RepoDataRecord) -> String {
    format!("{}/{}", record.package_record.subdir, record.identifier.to_file_name())
}

/// Solves the recipe with this version of the engine.
fn solve_version(base: &BaseBuild<'_>, records: &[RepoDataRecord], version: &str) -> Result<Build> {
    let exact = format!("{} =={version}", base.recipe.package());
    let parse = |spec: &String| {
        MatchSpec::from_str(spec, ParseMatchSpecOptions::lenient())
            .map_err(|e| unsupported_error(e.to_string()))
    };
    let specs = base.recipe.specs.iter().chain([&exact]).map(parse).collect::<Result<Vec<_>>>()?;
    // Virtual packages describe the machine to the solver: the oldest one that is supported.
    let machine =
        [("__glibc", base.recipes.glibc.as_str()), ("__linux", OLDEST_KERNEL), ("__unix", "0")];
    let virtual_packages = machine.into_iter().map(virtual_package).collect::<Result<Vec<_>>>()?;
    let task = SolverTask {
        specs,
        virtual_packages,
        timeout: Some(SOLVER_TIMEOUT),
        ..SolverTask::from_iter([records])
    };
    let solved = Solver.solve(task).map_err(|e| {
        let reason = e.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        let reason: String = reason
            .chars()
            .filter(|c| c.is_ascii_graphic() || *c == ' ')
            .take(MAX_REASON_CHARS)
            .collect();
        unsupported_error(format!("its packages do not fit together ({reason})"))
    })?;
    assemble_build(base, solved.records, version)
}

fn virtual_package((name, version): (&str, &str)) -> Result<GenericVirtualPackage> {
    let version = version.parse::<Version>().map_err(Error::internal)?;
    Ok(GenericVirtualPackage {
        name: PackageName::new_unchecked(name),
        version,
        build_string: BuildString::new_unchecked("0"),
    })
}

/// Assembles the build. Its files are sorted as in `scripts/catalogue.py`, so that the same
/// packages give the same ID.
fn assemble_build(
    base: &BaseBuild<'_>,
    mut records: Vec<RepoDataRecord>,
    version: &str,
) -> Result<Build> {
    records.sort_by_cached_key(|record| record.identifier.to_file_name());
    let package = |record: &RepoDataRecord| Package {
        path: channel_path(record),
        size: record.package_record.size.unwrap_or_default(),
        sha256: record.package_record.sha256.as_ref().map(hex::encode).unwrap_or_default(),
        deb: None,
    };
    let files: Vec<Package> = records.iter().map(package).collect();
    let entry = records
        .iter()
        .map(|record| &record.package_record)
        .find(|entry| entry.name.as_normalized() == base.recipe.package());
    // The index does not have the size of unpacked files.
    let bytes = |files: &[Package]| files.iter().map(|file| file.size as f64).sum::<f64>().max(1.0);
    entry::validate(Build {
        id: String::new(),
        name: base.recipe.name.clone(),
        title: base.recipe.title.clone(),
        version: version.into(),
        arch: base.build.arch.clone(),
        extensions: base.recipe.extensions.clone(),
        license: entry.and_then(|entry| entry.license.as_deref()).map(sanitize).unwrap_or_default(),
        // An estimate: the unpacked size grows with the size of the packages.
        disk_bytes: (base.build.disk_bytes as f64 * bytes(&files) / bytes(&base.build.files))
            as u64,
        check: base.recipe.check.clone(),
        is_archive: false,
        apt: None,
        files,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipes::Recipes;
    use serde_json::{Map, Value, json};

    /// Each is a file name, and then what it depends on.
    const FIRST: [&str; 4] = [
        "icu-78.1-h_0",
        "memo-18.4-h_0,icu,ssl >=3,__glibc >=2.17,font-a",
        "ssl-3.5-h_1",
        "vector-0.8-h_0,memo",
    ];

    fn file(line: &str) -> String {
        format!("{}.conda", line.split(',').next().unwrap())
    }

    fn paths(lines: &[&str]) -> Vec<String> {
        lines.iter().map(|line| format!("linux-64/{}", file(line))).collect()
    }

    fn channel(more: &[&str]) -> Repodata {
        channel_with_v3(more, &[])
    }

    fn channel_with_v3(more: &[&str], v3: &[&str]) -> Repodata {
        let record = |line: &&str| {
            let file = file(line);
            let release = PackageRelease::parse(&file).unwrap();
            let build = file.rsplit('-').next().unwrap().trim_end_matches(".conda");
            let record = json!({
                "name": release.name, "version": release.version, "build": build, "build_number": build[2..].parse::<u64>().unwrap(),
                "depends": line.split(',').skip(1).collect::<Vec<_>>(), "size": 1, "sha256": crate::cache::sha256(file.as_bytes()).unwrap(),
            });
            (file.clone(), record)
        };
        let records: Map<String, Value> = FIRST.iter().chain(more).map(record).collect();
        let by_stem = |(file, record): (String, Value)| (file.replace(".conda", ""), record);
        let v3: Map<String, Value> = v3.iter().map(record).map(by_stem).collect();
        let index = json!({ "packages.conda": records, "v3": { "conda": v3 } });
        Repodata::of_json(index.to_string().as_bytes())
    }

    fn first() -> (Recipes, Build) {
        let recipe = json!({ "name": "memo", "title": "Memo", "specs": ["memo=18", "icu", "vector"], "check": ["usr/bin/memo"], "extensions": [] });
        let recipes = json!({ "glibc": "2.34", "unused": ["font-"], "recipes": [recipe] });
        let files: Vec<Value> = paths(&FIRST)
            .iter()
            .map(|path| json!({ "path": path, "size": 1, "sha256": "" }))
            .collect();
        let build = json!({ "name": "memo", "title": "Memo", "version": "18.4", "arch": "amd64", "disk_bytes": 8, "files": files });
        (serde_json::from_value(recipes).unwrap(), serde_json::from_value(build).unwrap())
    }

    #[test]
    fn only_patches_and_newer_libraries_are_taken() {
        let (recipes, build) = first();
        for (more, expected, is_held_back) in [
            (&[][..], "", false),
            (
                &["memo-18.5-h_0,ssl", "memo-18.10-h_0,ssl", "memo-19.0-h_0,ssl"],
                "memo 18.10",
                false,
            ),
            (&["memo-18.5rc1-h_0,ssl", "ssl-3.6.0b1-h_0"], "", false),
            (
                &["ssl-3.6-h_0", "icu-78.3-h_0", "icu-80.1-h_0", "vector-1.0-h_0"],
                "icu 78.3, ssl 3.6",
                false,
            ),
            (&["ssl-3.5-h_2"], "a rebuild of ssl 3.5", false),
            (&["ssl-3.5-g_1", "ssl-3.5-h_0"], "", false),
            (
                &["memo-18.5-h_0,zip", "zip-1.0-h_0,tiny", "tiny-2.0-h_0", "other-1.0-h_0"],
                "memo 18.5, tiny 2.0, zip 1.0",
                false,
            ),
            (&["memo-18.5-h_0,ssl <3.5", "ssl-3.4-h_0"], "", true),
            (&["memo-18.6-h_0,icu >=80", "icu-80.1-h_0", "memo-18.5-h_0,ssl"], "memo 18.5", true),
            (&["memo-18.5-h_0,__glibc >=2.39"], "", true),
        ] {
            let (outcome, held_back) =
                find_newest_build(&recipes.base_for(&build).unwrap(), &channel(more)).unwrap();
            let changes = match outcome {
                SearchOutcome::Found { changes, .. } => changes.join(", "),
                SearchOutcome::Current => String::new(),
                other => panic!("{other:?} with {more:?}"),
            };
            assert_eq!(
                (changes.as_str(), held_back.is_some()),
                (expected, is_held_back),
                "{more:?}"
            );
        }
    }

    #[test]
    fn a_release_in_the_section_v3_is_found() {
        let (recipes, build) = first();
        let v3 = [r#"memo-18.5-h_0,zip[version=">=1"]"#, "ssl-3.5-h_1"];
        let channel = channel_with_v3(&["zip-1.0-h_0"], &v3);
        let (outcome, _) = find_newest_build(&recipes.base_for(&build).unwrap(), &channel).unwrap();
        let SearchOutcome::Found { changes, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(changes, ["memo 18.5", "zip 1.0"]);
    }

    #[test]
    fn an_index_without_the_engine_is_a_failure() {
        let (recipes, build) = first();
        let (outcome, _) =
            find_newest_build(&recipes.base_for(&build).unwrap(), &Repodata::of_json(b"{}"))
                .unwrap();
        assert!(matches!(outcome, SearchOutcome::Failed { .. }), "{outcome:?}");
    }

    #[test]
    fn a_backup_keeps_its_build_when_the_channel_edits_dependencies() {
        let (recipes, build) = first();
        let base = recipes.base_for(&build).unwrap();
        let published = channel(&["memo-18.5-h_0,ssl,zip", "zip-1.0-h_0"]);
        let (SearchOutcome::Found { build: found, .. }, _) =
            find_newest_build(&base, &published).unwrap()
        else {
            panic!("nothing was found")
        };
        let paths: Vec<String> = found.files.iter().map(|file| file.path.clone()).collect();
        for edited in
            ["memo-18.5-h_0,zip", "memo-18.5-h_0,ssl <3.5,zip", "memo-18.5-h_0,ssl,zip,other"]
        {
            assert_eq!(
                build_from_listed_packages(&base, &paths, &channel(&[edited, "zip-1.0-h_0"]))
                    .unwrap(),
                *found,
                "{edited}"
            );
        }
    }

    #[test]
    fn a_backup_gets_only_what_the_recipe_needs_and_the_channel_lists() {
        let (recipes, build) = first();
        let base = recipes.base_for(&build).unwrap();
        let channel = channel(&["memo-18.5-h_0,ssl", "ssl-3.4-h_0", "shell-1.0-h_0"]);
        let good = ["icu-78.1-h_0", "memo-18.5-h_0", "ssl-3.5-h_1", "vector-0.8-h_0"];
        let resolve = |paths: &[String]| {
            if is_plausible_update(&base, paths) {
                build_from_listed_packages(&base, paths, &channel).ok()
            } else {
                None
            }
        };
        let (SearchOutcome::Found { build: found, .. }, _) =
            find_newest_build(&base, &channel).unwrap()
        else {
            panic!("nothing was found")
        };
        assert_eq!(resolve(&paths(&good)), Some(*found));
        for (at, path) in [
            (4, "linux-64/shell-1.0-h_0.conda"),
            (2, "linux-64/ssl-3.4-h_0.conda"),
            (2, "linux-64/ssl-3.9-h_0.conda"),
            (2, "../elsewhere/ssl-3.5-h_1.conda"),
            (2, "linux-64/icu-78.1-h_0.conda"),
        ] {
            let mut list = paths(&good);
            list.push(list[0].clone());
            list[at] = path.into();
            assert_eq!(resolve(&list), None, "{path}");
        }
    }
}
