//! Creates sparse files in place of the omitted ones, for as long as the server recovers. Without
//! them, it would fill each relation with zeros up to the page that the WAL changes. A placeholder
//! reads as an empty table, so none may remain.
//!
//! Only `CREATE DATABASE … STRATEGY FILE_COPY` and `ALTER DATABASE … SET TABLESPACE` make recovery
//! copy files. They copy all files of a database's directory, so a marker that is named after its
//! directory shows where placeholders were copied to.

use super::relation::{Relation, databases, is_catalogue, relations};
use mainstay_drivers::{Result, files, partial::OmittedFiles};
use mainstay_model::{Error, ErrorCode};
use std::path::Path;

const MARKER_PREFIX: &str = "mainstay_placeholders_";

/// Creates a placeholder for each omitted file, and a marker in each database that has some. The
/// many small catalogues need none, as they are omitted only in databases that nobody opens.
pub(super) fn add(data: &Path, omitted: &OmittedFiles) -> Result<()> {
    for database in databases(&relations(omitted)) {
        files::create(data.join(format!("base/{database}/{MARKER_PREFIX}{database}")))?;
    }
    for (path, size) in omitted {
        if Relation::from_path(path).is_none_or(|relation| !is_catalogue(relation.filenode)) {
            files::create(data.join(path))?.set_len(*size)?;
        }
    }
    Ok(())
}

/// Deletes the placeholders, and the segments and forks that recovery has added to omitted
/// relations. Fails if placeholders may have been copied to a tablespace or to another database.
pub(super) fn remove(data: &Path, omitted: &OmittedFiles) -> Result<()> {
    if files::read_dir(data.join("pg_tblspc"))?.next().is_some() {
        return Err(Error::conflict(ErrorCode::NoExtract, "the data has tablespaces"));
    }
    let omitted = relations(omitted);
    for directory in files::read_dir(data.join("base"))? {
        let directory = directory?;
        for file in files::read_dir(directory.path())? {
            let name = file?.file_name();
            let path = Path::new("base").join(directory.file_name()).join(&name);
            let marked = name.to_str().and_then(|name| name.strip_prefix(MARKER_PREFIX));
            if marked.is_some_and(|database| directory.file_name() != database) {
                return Err(Error::conflict(
                    ErrorCode::NoExtract,
                    "the WAL creates a database with STRATEGY FILE_COPY",
                ));
            }
            if marked.is_some()
                || Relation::from_path(&path).is_some_and(|relation| omitted.contains(&relation))
            {
                files::remove_file(data.join(path))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn nothing_of_an_omitted_relation_remains_and_a_copy_is_noticed() {
        let top = tempfile::tempdir().unwrap();
        let data = top.path();
        for directory in ["pg_tblspc", "base/5"] {
            fs::create_dir_all(data.join(directory)).unwrap();
        }
        let omitted = OmittedFiles::from([("base/5/17000".into(), 1 << 30)]);
        add(data, &omitted).unwrap();
        for name in ["17000.1", "17000_vm", "170001"] {
            fs::write(data.join("base/5").join(name), "").unwrap();
        }
        remove(data, &omitted).unwrap();
        let left: Vec<_> = fs::read_dir(data.join("base/5"))
            .unwrap()
            .map(|file| file.unwrap().file_name())
            .collect();
        assert_eq!(left, ["170001"]);

        add(data, &omitted).unwrap();
        fs::rename(data.join("base/5"), data.join("base/6")).unwrap();
        assert_eq!(remove(data, &omitted).unwrap_err().code, ErrorCode::NoExtract);
    }
}
