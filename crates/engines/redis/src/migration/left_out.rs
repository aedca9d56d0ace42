//! Lists what a migration does not copy, as it copies only keys and functions: users, settings,
//! cached scripts and modules.

use super::{read_setting, to_dragonfly};
use crate::{connect::Session, info::Info};
use mainstay_drivers::Result;
use mainstay_model::{error::sanitize, text::pluralize};
use redis::cmd;

/// Settings that change what applications see.
const SETTINGS: [&str; 2] = ["maxmemory-policy", "notify-keyspace-events"];

/// Returns one note for each thing that is not copied. `user` is the migration's own user at the
/// source.
pub(super) async fn left_out_notes(
    source: &mut Session,
    target: &mut Session,
    user: &str,
) -> Result<Vec<String>> {
    let source_info = source.info().await?;
    let target_info = target.info().await?;
    let mut notes = vec![];
    match source.query::<Vec<String>>("listing the users", cmd("ACL").arg("USERS")).await {
        Ok(users) => {
            let others: Vec<_> = users
                .iter()
                .filter(|name| *name != "default" && *name != user)
                .map(|name| sanitize(name))
                .collect();
            notes.extend(
                (!others.is_empty())
                    .then(|| format!("users are not copied: {}", others.join(", "))),
            );
        }
        Err(e) if e.is_transient() => return Err(e),
        Err(_) => notes.push(
            "users are not copied, and the source does not allow listing them with ACL USERS"
                .into(),
        ),
    }
    if target_info.is_dragonfly() {
        notes.extend(to_dragonfly::left_out_notes(source, &source_info, &target_info).await?);
    }
    // Dragonfly has these settings under other names, or not at all.
    let settings: &[&str] = if target_info.is_dragonfly() { &[] } else { &SETTINGS };
    for name in settings {
        match (read_setting(source, name).await, read_setting(target, name).await?) {
            (Ok(source_value), target_value) if source_value == target_value => {}
            (Ok(source_value), target_value) => notes.push(format!(
                "the setting {name} is \"{}\" at the source, \"{target_value}\" in the cluster",
                sanitize(&source_value)
            )),
            (Err(e), _) if e.is_transient() => return Err(e),
            (Err(_), _) => notes.push(format!(
                "the setting {name} is not copied, and the source does not allow reading it"
            )),
        }
    }
    if let Some(scripts) =
        source_info.number::<u64>("number_of_cached_scripts").filter(|scripts| *scripts > 0)
    {
        notes.push(format!(
            "the script cache is not copied ({}); applications load a script again after NOSCRIPT",
            pluralize(scripts, "script")
        ));
    }
    notes.extend(missing_extension_notes(&source_info, &target_info));
    Ok(notes)
}

/// Returns notes on what the source's server can store and the target's cannot.
pub(super) fn missing_extension_notes(source: &Info, target: &Info) -> Vec<String> {
    let modules: Vec<_> = source
        .modules()
        .filter(|name| target.modules().all(|present| present != *name))
        .map(sanitize)
        .collect();
    let effect =
        "their indexes are not copied, and a key of one of their types fails the migration";
    let lacking = (!modules.is_empty()).then(|| {
        format!("the cluster lacks the source's modules {}: {effect}", modules.join(", "))
    });
    let keydb_note = "the source is KeyDB: expiry times that were set with EXPIREMEMBER are not copied, so such members stay for ever";
    // Only KeyDB reports `mvcc_depth`.
    lacking.into_iter().chain(source.text("mvcc_depth").map(|_| keydb_note.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_that_the_cluster_lacks_and_keydb_are_named() {
        let target = Info::parse("module:name=lua,ver=1\r\n");
        let source = Info::parse(
            "module:name=search,ver=8\r\nmodule:name=lua,ver=1\r\nmodule:name=ReJSON,ver=2\r\nmvcc_depth:0\r\n",
        );
        let found = missing_extension_notes(&source, &target);
        assert!(found[0].contains("modules search, ReJSON:"), "{found:?}");
        assert!(found[1].contains("EXPIREMEMBER"), "{found:?}");
        assert!(missing_extension_notes(&target, &source).is_empty());
    }
}
