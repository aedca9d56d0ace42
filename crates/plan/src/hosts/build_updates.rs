//! Decides which builds are searched for updates, which one a cluster gets, and which old ones are
//! removed.
//!
//! A *build* is a set of an engine's program files that Mainstay installs, unlike a package of the
//! operating system. A *pinned* version names its builds, as in `18.6+3fa9c1d2e4b5`.

use mainstay_model::{
    Result,
    build::{self, EngineBuild, build_ids, pin_version, plain_version},
};

/// How many replaced builds are kept although nothing needs them, so that an update can be undone.
const KEPT_REPLACED: usize = 2;

/// The pinned version that a cluster of `engine` with `version` gets by a patch: each of its builds
/// is exchanged for the newest one that replaces it. `None` if there is none, and for packages.
/// `builds` are all known builds, as an engine may use those of others.
pub fn newest_patch_version(builds: &[EngineBuild], engine: &str, version: &str) -> Option<String> {
    let mut number = plain_version(version);
    let mut newest = build_ids(version);
    for id in &mut newest {
        if let Some(next) = replacement(builds, id) {
            *id = next.id.as_str();
            if next.name == engine {
                number = next.version.as_str();
            }
        }
    }
    Some(pin_version(number, newest)).filter(|newest| newest != version)
}

fn replacement<'a>(builds: &'a [EngineBuild], id: &str) -> Option<&'a EngineBuild> {
    let next = builds.iter().find(|build| build.id == id)?.replaced_by.as_ref()?;
    builds.iter().find(|build| build.id == *next)
}

/// Returns the IDs of the builds for which updates are searched: of each build that is installed or
/// in use, its newest known successor, or the build itself. `spec` limits the search to the builds
/// that match it; if none of those is used, all of them are searched. Of the unresolved builds,
/// whose packages are chosen only at installation, only the best one for `spec` matches.
pub fn ids_to_search(
    builds: &[EngineBuild],
    in_use: &[&str],
    spec: Option<&str>,
) -> Result<Vec<String>> {
    let matching = match spec {
        Some(spec) => {
            let best = build::choose_build(spec, builds)?;
            let mut matching = build::matching_builds(spec, builds);
            matching.retain(|build| !build.unresolved || build.id == best.id);
            matching
        }
        None => builds.to_vec(),
    };
    let is_used = |build: &EngineBuild| build.installed || in_use.contains(&build.id.as_str());
    let takes_all = spec.is_some() && !matching.iter().any(is_used);
    let mut ids = vec![];
    for build in matching.into_iter().filter(|build| takes_all || is_used(build)) {
        let id = build.replaced_by.unwrap_or(build.id);
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    Ok(ids)
}

/// Returns the builds among `found` (oldest first) that may be removed unless something needs them.
/// These are the replaced builds, except for the `KEPT_REPLACED` newest ones of each successor.
pub fn removable_builds<'a>(builds: &[EngineBuild], found: &[&'a str]) -> Vec<&'a str> {
    let successor = |id: &str| replacement(builds, id).map(|next| next.id.clone());
    let mut outdated = vec![];
    for (index, id) in found.iter().enumerate() {
        let Some(newest) = successor(id) else { continue };
        let later =
            found[index + 1..].iter().filter(|other| successor(other).as_ref() == Some(&newest));
        if later.count() >= KEPT_REPLACED {
            outdated.push(*id);
        }
    }
    outdated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(letter: char) -> String {
        letter.to_string().repeat(12)
    }

    fn builds() -> Vec<EngineBuild> {
        let one = |letter: char, name: &str, version: &str, next: Option<char>| EngineBuild {
            id: id(letter),
            name: name.into(),
            version: version.into(),
            installed: letter == 'a',
            replaced_by: next.map(id),
            ..EngineBuild::default()
        };
        vec![
            one('a', "memo", "9.1.0", Some('e')),
            one('b', "memo", "9.1.1", Some('e')),
            one('c', "memo", "9.1.1", Some('e')),
            one('d', "memo", "9.1.2", Some('e')),
            one('e', "memo", "9.1.2", None),
            one('f', "memo", "10.0.0", None),
            one('1', "java", "21.0.1", Some('2')),
            one('2', "java", "21.0.2", None),
        ]
    }

    #[test]
    fn a_patch_exchanges_each_replaced_build() {
        let version = |number: &str, letters: &str| pin_version(number, letters.chars().map(id));
        for (current, patched) in [
            (version("9.1.0", "a"), Some(version("9.1.2", "e"))),
            (version("9.1.2", "d"), Some(version("9.1.2", "e"))),
            (version("10.0.0", "f1"), Some(version("10.0.0", "f2"))),
            (version("9.1.2", "e"), None),
            (version("9.1.0", "9"), None),
            (version("9.1.0", ""), None),
        ] {
            assert_eq!(newest_patch_version(&builds(), "memo", &current), patched, "{current}");
        }
    }

    #[test]
    fn the_search_starts_from_the_newest_successors() {
        let search = |in_use: &[&str], spec| ids_to_search(&builds(), in_use, spec).unwrap();
        assert_eq!(search(&[], None), [id('e')]);
        assert_eq!(search(&[&id('b'), &id('f')], None), [id('e'), id('f')]);
        assert_eq!(search(&[], Some("memo")), [id('e')]);
        assert_eq!(search(&[], Some("java")), [id('2')]);
        assert!(ids_to_search(&builds(), &[], Some("other")).is_err());
    }

    #[test]
    fn the_newest_builds_stay() {
        let found = ['b', 'c', 'd', 'e', '2'].map(id);
        assert_eq!(
            removable_builds(&builds(), &Vec::from_iter(found.iter().map(String::as_str))),
            [id('b')]
        );
    }
}
