//! Lets owners run `CREATE EXTENSION` for offered extensions that need a superuser.
//!
//! The node's directory has copies of these extensions' files, which mark them as trusted. The
//! server then runs their scripts as the superuser, in a schema that the owner chooses. A script
//! could call one of the owner's functions there, so the copy of a script that calls functions
//! begins with [`GUARD`]. Every extension's last script ends with its
//! [setup](crate::extensions::setup).

use crate::{
    connect::literal,
    edition,
    extensions::{
        offered::{OFFERED, Offered, Trust},
        permissions, setup,
    },
};
use mainstay_drivers::{
    Result,
    engine::{Node, NodePlan},
    files,
    runtime::FileSpec,
};
use mainstay_engine_support::{arg, host_files, private_file, remove_file, version_key};
use mainstay_model::{ActionKind, Error};
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;

/// The first major version that has the setting `extension_control_path`.
const CONTROL_PATH_SINCE: u32 = 18;
/// The setting that Debian's packages have before version 18.
const DESTDIR: &str = "extension_destdir";

/// Refuses to run an extension's script if its schemas have functions, operators or domains of
/// users, or types of users that hide one of a required extension.
///
/// The locks keep other sessions from adding or renaming objects until the transaction ends. Their
/// earlier changes are invisible until they commit, so the guard waits for those transactions. The
/// guard itself must not look up names in the script's schemas.
///
/// The server's error quotes the statement that failed, so a short one raises the refusal.
const GUARD: &str = "
SET LOCAL mainstay.refusal = '';
DO $guard$
DECLARE
    path pg_catalog.text := pg_catalog.current_setting('search_path');
    names pg_catalog.name[];
    schemas pg_catalog.oid[];
    writers pg_catalog.xid[];
    deadline pg_catalog.timestamptz;
    object pg_catalog.text;
BEGIN
    SET LOCAL search_path = pg_catalog, pg_temp;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'this extension can be created only with the isolation level READ COMMITTED';
    END IF;
    IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user)
    OR EXISTS (
        SELECT FROM pg_extension this LEFT JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = (this.tableoid, this.oid, this.tableoid)
          JOIN pg_extension e ON e.oid IN (this.oid, d.refobjid) JOIN pg_namespace n ON n.oid = e.extnamespace
          JOIN pg_roles r ON r.oid = n.nspowner WHERE this.extname = '{name}' AND NOT r.rolsuper)
    THEN
        LOCK TABLE pg_namespace, pg_proc, pg_operator, pg_type IN SHARE ROW EXCLUSIVE MODE;
        PERFORM pg_stat_clear_snapshot();
        writers := ARRAY(SELECT transactionid FROM pg_locks l JOIN pg_stat_get_activity(NULL) a USING (pid)
                          WHERE locktype = 'transactionid' AND granted AND pid <> pg_backend_pid()
                            AND a.datid = (SELECT oid FROM pg_database WHERE datname = current_database()));
        deadline := clock_timestamp() + interval '10 seconds';
        WHILE EXISTS (SELECT FROM pg_locks WHERE granted AND transactionid = ANY (writers))
           OR EXISTS (SELECT FROM pg_prepared_xacts WHERE database = current_database())
        LOOP
            IF clock_timestamp() > deadline THEN
                RAISE 'this extension cannot be created while another transaction writes to the database; try again';
            END IF;
            PERFORM pg_sleep(0.05);
        END LOOP;
        -- With a new lock, the session's caches learn what those have changed.
        LOCK TABLE pg_cast IN SHARE MODE;
    END IF;
    PERFORM set_config('search_path', path, true);
    names := pg_catalog.current_schemas(true);
    SET LOCAL search_path = pg_catalog, pg_temp;
    schemas := ARRAY(SELECT oid FROM pg_namespace WHERE nspname = ANY (names));
    SELECT pg_describe_object(o.tableoid, o.oid, 0) INTO object
      FROM (SELECT tableoid, oid, pronamespace, proowner FROM pg_proc
            UNION ALL SELECT tableoid, oid, oprnamespace, oprowner FROM pg_operator
            UNION ALL SELECT tableoid, oid, typnamespace, typowner FROM pg_type t WHERE typtype = 'd' OR EXISTS (
                SELECT FROM pg_type other JOIN pg_roles r ON r.oid = other.typowner AND r.rolsuper
                 WHERE other.typname = t.typname AND other.typnamespace = ANY (schemas) AND other.typnamespace <> 'pg_catalog'::regnamespace)
           ) o (tableoid, oid, schema, owner)
      JOIN pg_roles r ON r.oid = o.owner WHERE o.schema = ANY (schemas) AND NOT r.rolsuper LIMIT 1;
    IF object IS NOT NULL THEN
        RAISE 'extension {name} cannot be created beside %, as its script runs as the superuser; create it first, or run: % --database % --schema %',
            object, {advice}, current_database(),
            (SELECT nspname FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace WHERE extname = '{name}');
    END IF;
    PERFORM set_config('search_path', path, true);
EXCEPTION WHEN raise_exception THEN
    PERFORM pg_catalog.set_config('mainstay.refusal', SQLERRM, true);
END $guard$;
DO $$BEGIN IF pg_catalog.length(pg_catalog.current_setting('mainstay.refusal'))::boolean THEN RAISE '%', pg_catalog.current_setting('mainstay.refusal'); END IF; END$$;
";

/// Refuses an extension that no administrator has allowed, except to the superuser.
const REFUSE: &str = "
SET LOCAL mainstay.refusal = {message};
DO $$BEGIN IF pg_catalog.texteq(pg_catalog.current_setting('is_superuser'), 'off') THEN RAISE insufficient_privilege USING MESSAGE = 'permission denied: ' OPERATOR(pg_catalog.||) pg_catalog.current_setting('mainstay.refusal'); END IF; END$$;
";

/// Selects the files that are compared to tell whether the copies are up to date. The scripts have
/// megabytes, and change only with the version in the control file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CompareFiles {
    Controls,
    All,
}

/// The directory of the copies, and the setting that makes the server look there.
struct TrustedDirectory {
    /// The name and the value of the setting.
    setting: (&'static str, String),
    /// The directory that the setting names.
    root: PathBuf,
    /// The directory in which the packages have installed the extensions' files.
    originals: PathBuf,
    /// The directory below `root` in which the server looks for the copies.
    copies: PathBuf,
    /// The node's plan, which says what an administrator has allowed.
    plan: NodePlan,
}

impl TrustedDirectory {
    /// Returns `None` for a server that has no such setting.
    fn find(node: &Node) -> Option<TrustedDirectory> {
        let bin_dir = host_files::canonicalize(&node.installed.bin_dir).ok()?;
        // Only the directory of this path is used, so the extension need not be installed.
        let originals = edition::control_path(&bin_dir, "plpgsql")?.parent()?.to_owned();
        let root = node.paths.run.join("trusted");
        if version_key(&node.installed.version)
            .first()
            .is_some_and(|major| *major >= CONTROL_PATH_SINCE)
        {
            // A colon separates the directories in this setting.
            let path = Some(arg(&root)).filter(|path| !path.contains(':'))?;
            let setting = ("extension_control_path", format!("{path}:$system"));
            return Some(TrustedDirectory {
                setting,
                copies: root.join("extension"),
                root,
                originals,
                plan: node.plan.clone(),
            });
        }
        let sample =
            host_files::read_to_string(originals.with_file_name("postgresql.conf.sample")).ok()?;
        sample.contains(DESTDIR).then(|| TrustedDirectory {
            setting: (DESTDIR, arg(&root)),
            copies: under_root(&root, &originals),
            root,
            originals,
            plan: node.plan.clone(),
        })
    }

    /// Returns the directories to create, with that of the copies last. With [`DESTDIR`], the
    /// server fails unless every script directory also exists below the root.
    fn directories(&self) -> Vec<PathBuf> {
        let mut directories = vec![];
        if self.setting.0 == DESTDIR {
            let originals = host_files::read_dir(&self.originals)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path());
            let controls =
                originals.filter(|path| path.extension().is_some_and(|ending| ending == "control"));
            let script_dirs = controls.filter_map(|path| {
                control_parameter(&host_files::read_to_string(path).ok()?, "directory")
                    .map(String::from)
            });
            let share = self.originals.parent().unwrap_or(&self.originals);
            directories.extend(
                script_dirs
                    .map(|dir| share.join(dir))
                    .chain([self.copies.clone()])
                    .map(|dir| under_root(&self.root, &dir)),
            );
        }
        directories.push(self.copies.clone());
        directories
    }

    /// Returns the text for the copy of an extension's control file, or `None` if the extension is
    /// not installed.
    fn trusted_control(&self, name: &str) -> Option<String> {
        let control =
            host_files::read_to_string(self.originals.join(format!("{name}.control"))).ok()?;
        // Without `directory`, Debian's server would also find the original scripts of other
        // versions.
        let directory = arg(&self.copies).replace('\\', "\\\\").replace('\'', "''");
        Some(format!("{control}\ntrusted = true\ndirectory = '{directory}'\n"))
    }

    fn has_current_controls(&self) -> bool {
        marked_trusted().all(|Offered { name, .. }| {
            files::read_to_string(self.copies.join(format!("{name}.control"))).ok()
                == self.trusted_control(name)
        })
    }

    /// Returns the copies of an extension's files, or `None` if it is not installed. The control
    /// file comes last, as it makes the server use the scripts.
    fn copies_of(&self, extension: Offered) -> Option<Vec<FileSpec>> {
        let name = extension.name;
        let control = self.trusted_control(name)?;
        let version = control_parameter(&control, "default_version")?;
        let copy = |script: String| {
            let original = host_files::read(self.originals.join(&script)).ok()?;
            let is_last = script.ends_with(&format!("--{version}.sql"));
            let content = trusted_script(&self.plan, extension, original, is_last);
            Some(private_file(self.copies.join(script), content))
        };
        let mut copies: Vec<FileSpec> = install_scripts(&self.originals, name, version)
            .into_iter()
            .map(copy)
            .collect::<Option<_>>()?;
        copies.push(private_file(self.copies.join(format!("{name}.control")), control));
        Some(copies)
    }

    /// Returns the files to write, and those to remove.
    fn changes(&self, compare: CompareFiles) -> (Vec<FileSpec>, Vec<PathBuf>) {
        if compare == CompareFiles::Controls && self.has_current_controls() {
            return (vec![], vec![]);
        }
        let wanted: Vec<FileSpec> =
            marked_trusted().filter_map(|extension| self.copies_of(extension)).flatten().collect();
        let present =
            files::read_dir(&self.copies).into_iter().flatten().flatten().map(|entry| entry.path());
        let outdated = present
            .filter(|path| files::is_file(path) && wanted.iter().all(|file| file.path != *path))
            .collect();
        let is_missing =
            |file: &FileSpec| files::read(&file.path).ok().as_ref() != Some(&file.content);
        (wanted.into_iter().filter(is_missing).collect(), outdated)
    }
}

/// Returns the script that creates this version. If there is none, it returns all scripts, as the
/// server then creates an earlier version and updates it.
fn install_scripts(dir: &Path, name: &str, version: &str) -> Vec<String> {
    let direct = format!("{name}--{version}.sql");
    if host_files::is_file(dir.join(&direct)) {
        return vec![direct];
    }
    let names = host_files::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|file| file.starts_with(&format!("{name}--")) && file.ends_with(".sql")).collect()
}

/// The offered extensions that Mainstay marks as trusted, because their authors do not.
fn marked_trusted() -> impl Iterator<Item = Offered> {
    OFFERED.into_iter().filter(|offered| offered.trust != Trust::ByAuthors)
}

/// Returns the copy of a script. `is_last` says whether it leads to the default version.
fn trusted_script(plan: &NodePlan, extension: Offered, script: Vec<u8>, is_last: bool) -> Vec<u8> {
    let name = extension.name;
    let advice = ActionKind::AddExtension.on(&plan.cluster_name).target(name);
    let before = match (permissions::refusal(plan, name), extension.trust) {
        (Some(refusal), _) => REFUSE.replace("{message}", &literal(&refusal)),
        (None, Trust::Guarded) => {
            GUARD.replace("{name}", name).replace("{advice}", &literal(&advice.command))
        }
        (None, Trust::ByAuthors | Trust::Declarative) => String::new(),
    };
    let after = if is_last { setup::statements(plan, name) } else { String::new() };
    [before.into_bytes(), script, after.into_bytes()].concat()
}

fn under_root(root: &Path, absolute: &Path) -> PathBuf {
    root.join(absolute.strip_prefix("/").unwrap_or(absolute))
}

/// Returns a quoted value of a control file.
fn control_parameter<'a>(control: &'a str, name: &str) -> Option<&'a str> {
    control.lines().find_map(|line| line.strip_prefix(name)?.split('\'').nth(1))
}

/// Returns the setting that makes the server look for the copies, for its configuration file.
/// `None` until [`copy_files`] has created the directories.
pub(super) fn config_line(node: &Node) -> Option<(&'static str, String)> {
    TrustedDirectory::find(node)
        .filter(|directory| files::is_dir(&directory.copies))
        .map(|directory| directory.setting)
}

/// Updates the copies to match the installed extensions.
pub(super) async fn copy_files(node: &Node, compare: CompareFiles) -> Result<()> {
    /// The periodic upkeep of extensions may call this while the steps after a start still do.
    static LOCK: Mutex<()> = Mutex::const_new(());
    let Some(directory) = TrustedDirectory::find(node) else { return Ok(()) };
    let _guard = LOCK.lock().await;
    let comparing =
        tokio::task::spawn_blocking(move || (directory.directories(), directory.changes(compare)));
    let (directories, (missing, outdated)) = comparing.await.map_err(Error::internal)?;
    for dir in directories.iter().filter(|dir| !files::is_dir(dir)) {
        node.put_dir(dir).await?;
    }
    node.put_files(missing).await?;
    for file in outdated {
        remove_file(&file).await?;
    }
    Ok(())
}
