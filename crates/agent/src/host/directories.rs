//! Checks whether backups may be stored in a directory. Symbolic links are resolved first.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::verbs::{CheckStorageDirectory, Done};
use std::path::{Path, PathBuf};

/// The only directory in the data directory that may have storages.
const STORAGES_DIR: &str = "storages";

impl Agent {
    pub(crate) async fn check_storage_directory(
        &self,
        verb: CheckStorageDirectory,
        _: &CallContext,
    ) -> Result<Done> {
        let data_dir = self.config.data_dir.clone();
        blocking(move || validate_storage_path(&verb, &data_dir)).await?;
        Ok(Done {})
    }
}

/// Fails if the path overlaps with the data directory (except below its `storages`), is outside the
/// allowed `roots`, or overlaps with a directory that is `taken` by another project. Without
/// `roots`, every location is allowed.
fn validate_storage_path(request: &CheckStorageDirectory, data_dir: &Path) -> Result<()> {
    let path = resolve_links(&request.path);
    let shown = request.path.display();
    let refuse =
        |reason: String| Err(Error::invalid("path", reason).with_code(ErrorCode::PathNotAllowed));
    let own_dir = resolve_links(data_dir);
    if overlaps(&path, &own_dir) && !is_below(&path, &own_dir.join(STORAGES_DIR)) {
        return refuse(format!(
            "{shown} contains Mainstay's own files or is inside their directory; choose a separate folder for backups"
        ));
    }
    if !request.roots.is_empty()
        && !request.roots.iter().any(|root| is_below(&path, &resolve_links(root)))
    {
        let roots: Vec<_> = request.roots.iter().map(|root| root.display().to_string()).collect();
        return refuse(format!(
            "{shown} is not inside {}; an administrator can add a storage elsewhere, or allow other folders with `mainstay up \
             --storage-root`",
            roots.join(" or ")
        ));
    }
    for taken in &request.taken {
        if overlaps(&path, &resolve_links(taken)) {
            return refuse(format!("{shown} is used by another project; choose another folder"));
        }
    }
    Ok(())
}

fn is_below(path: &Path, root: &Path) -> bool {
    path != root && path.starts_with(root)
}

fn overlaps(path: &Path, other: &Path) -> bool {
    path.starts_with(other) || other.starts_with(path)
}

/// Resolves the symbolic links of the existing part of the path.
fn resolve_links(path: &Path) -> PathBuf {
    for ancestor in path.ancestors() {
        if let Ok(resolved) = ancestor.canonicalize() {
            return resolved.join(path.strip_prefix(ancestor).unwrap_or(Path::new("")));
        }
    }
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_go_where_they_may() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for subdirectory in ["data/storages/local", "data/nodes", "disk/theirs", "elsewhere"] {
            std::fs::create_dir_all(at(subdirectory)).unwrap();
        }
        std::os::unix::fs::symlink(at("elsewhere"), at("disk/link")).unwrap();
        std::os::unix::fs::symlink(at("disk"), at("mount")).unwrap();
        let code = |path: &str, roots: &[&str], taken: &[&str]| {
            let request = CheckStorageDirectory {
                path: at(path),
                roots: roots.iter().map(|r| at(r)).collect(),
                taken: taken.iter().map(|t| at(t)).collect(),
            };
            validate_storage_path(&request, &at("data")).err().map(|e| e.code.to_string())
        };
        // Without roots, as for an administrator, every directory except Mainstay's own is allowed.
        for good in ["elsewhere/new", "disk/link/x", "data/storages/second"] {
            assert_eq!(code(good, &[], &[]), None, "{good}");
        }
        for bad in ["data", "data/tmp", "data/nodes/x", "data/storages", "."] {
            assert_eq!(code(bad, &[], &[]).as_deref(), Some("path_not_allowed"), "{bad}");
        }
        let roots = ["data/storages", "mount"];
        for good in ["data/storages/new/deep", "mount/a", "disk/a"] {
            assert_eq!(code(good, &roots, &["data/storages/local", "disk/theirs"]), None, "{good}");
        }
        for bad in [
            "elsewhere",
            "disk",
            "mount/link/x",
            "diskette",
            "data/storages/local/x",
            "data/storages/local",
            "mount/theirs",
        ] {
            assert_eq!(
                code(bad, &roots, &["data/storages/local", "disk/theirs"]).as_deref(),
                Some("path_not_allowed"),
                "{bad}"
            );
        }
    }
}
