//! The steps of a manual restore: only an administrator can stop and start Camunda. The search
//! server is restored before Zeebe.

use super::{
    REPOSITORY, REPOSITORY_DIR, S3_CA, S3_REGION, S3_URL, SEARCH_URL, STORE_DIR, buckets,
    stores::{SNAPSHOTS_DIR, ZEEBE_DIR},
};
use crate::attached::checksum_step;
use mainstay_drivers::attached::URL_SETTING;
use mainstay_model::{
    backup::{BackupMetadata, RestoreStep},
    text::shell_quote,
};

/// The keys in a backup's `names`, which also has the settings.
pub(super) const BACKUP_ID: &str = "backup_id";
pub(super) const PARTITIONS: &str = "partitions";
pub(super) const SNAPSHOT_NAMES: &str = "snapshots";
pub(super) const INDEX_PATTERNS: &str = "index_patterns";
/// Older backups have this key in place of [`INDEX_PATTERNS`]. Its patterns have only the first
/// word of the index names.
const LEGACY_INDEX_PATTERNS: &str = "indices";

/// Returns a value from the backup's `names` without a trailing slash, or else an empty text.
fn recorded_value<'a>(metadata: &'a BackupMetadata, key: &str) -> &'a str {
    metadata.names.get(key).map_or("", |value| value.trim_end_matches('/'))
}

/// Returns the steps for this backup, in their order. All commands run in one shell, except those
/// on the brokers: `$DIR` is the backup's folder, and the copy step sets `$SEARCH` and `$LOGIN`.
pub(super) fn restore_steps(metadata: &BackupMetadata) -> Vec<RestoreStep> {
    let value = |key: &str| recorded_value(metadata, key);
    let version = &metadata.engine_version;
    let partitions = value(PARTITIONS);
    let prepare = RestoreStep::new(
        "Prepare the cluster, then stop Camunda",
        format!(
            "It needs exactly Camunda {version}, {partitions} partitions, and the number of brokers and replicas that it had. Start a new \
             cluster once, so that it creates its index templates. Then stop all components, but not the search server. Pause Mainstay's \
             backup schedule of the cluster."
        ),
        [],
    );
    let brokers = RestoreStep::new(
        "Restore every broker",
        "On each broker, move its data directory away, then run this in Camunda's directory. In a container, set ZEEBE_RESTORE=true, \
         ZEEBE_RESTORE_FROM_BACKUP_ID and, from Camunda 8.8 on, SPRING_PROFILES_ACTIVE=restore instead, and remove them after that one \
         start. Wait for \"Successfully restored broker from backup\".",
        [format!("bin/restore --backupId={}", shell_quote(value(BACKUP_ID)))],
    );
    let start = RestoreStep::new(
        "Start Camunda and resume exporting",
        "The backup was made while exporting was paused. The first answer must have \"status\":204, the second \"UP\". Then start a process \
         instance, see that Operate shows it, and resume the backup schedule.",
        [("-X POST ", "exporting/resume"), ("", "health")].map(|(method, path)| {
            format!(
                "curl -sS {method}{}",
                shell_quote(&format!("{}/actuator/{path}", value(URL_SETTING)))
            )
        }),
    );
    vec![
        checksum_step(),
        prepare,
        copy_files_step(metadata),
        delete_indices_step(metadata),
        restore_snapshots_step(metadata),
        brokers,
        start,
    ]
}

fn curl_command(method: &str, path: &str) -> String {
    format!("curl -sS --fail-with-body $LOGIN -X {method} \"$SEARCH\"{}", shell_quote(path))
}

/// Returns the step that copies the files into both stores. It deletes only the repository's
/// `index-N` files, which list the snapshots, because the search server would use the newest one.
fn copy_files_step(metadata: &BackupMetadata) -> RestoreStep {
    let is_bucket = |store: &str| recorded_value(metadata, store).starts_with(buckets::SCHEME);
    let options = [("--endpoint-url", S3_URL), ("--region", S3_REGION), ("--ca-bundle", S3_CA)];
    let options = options.iter().filter(|(_, key)| !recorded_value(metadata, key).is_empty());
    let aws_options: String = options
        .map(|(option, key)| format!(" {option} {}", shell_quote(recorded_value(metadata, key))))
        .collect();
    let quoted_store = |store: &str| shell_quote(&format!("{}/", recorded_value(metadata, store)));
    let copy = |from: &str, store: &str| match quoted_store(store) {
        to if is_bucket(store) => {
            format!("aws{aws_options} s3 cp --recursive --only-show-errors \"$DIR/{from}\" {to}")
        }
        to => format!(
            "cp -r \"$DIR/{from}/.\" {to} && chmod -R --reference={to} {to} && chown -R --reference={to} {to}"
        ),
    };
    let delete_index_files = match quoted_store(REPOSITORY_DIR) {
        repository if is_bucket(REPOSITORY_DIR) => format!(
            "aws{aws_options} s3 rm --recursive --only-show-errors {repository} --exclude '*' --include 'index-*'"
        ),
        repository => format!("find {repository} -maxdepth 1 -name 'index-*' -delete"),
    };
    let repository_path = format!("/_snapshot/{}", recorded_value(metadata, REPOSITORY));
    // The repository is unregistered while its files change. Its definition is saved first, without
    // the enclosing name and the UUID, and is registered again at the end.
    let commands = [
        format!("SEARCH={} LOGIN=''", shell_quote(recorded_value(metadata, SEARCH_URL))),
        curl_command("GET", &repository_path)
            + " | sed 's/^{\"[^\"]*\"://; s/}$//; s/\"uuid\":\"[^\"]*\",//' > \"$DIR/repository.json\"",
        curl_command("DELETE", &repository_path),
        delete_index_files,
        copy(SNAPSHOTS_DIR, REPOSITORY_DIR),
        copy(ZEEBE_DIR, STORE_DIR),
        curl_command("PUT", &repository_path)
            + " -H 'Content-Type: application/json' -d @\"$DIR/repository.json\"",
    ];
    let key_note = if is_bucket(STORE_DIR) || is_bucket(REPOSITORY_DIR) {
        " The AWS CLI needs a key that may write and delete."
    } else {
        ""
    };
    let text = format!(
        "The repository loses all snapshots that are newer than the backup. For another cluster, change the address and the stores. If \
         the search server needs a login, set LOGIN to curl's options for it, such as --netrc.{key_note}"
    );
    RestoreStep::new("Put the files back into Camunda's stores", text, commands)
}

/// Returns the step that lists and deletes the cluster's indices. The backup's index patterns
/// become one regular expression for `awk`.
fn delete_indices_step(metadata: &BackupMetadata) -> RestoreStep {
    let (patterns, warning) = match metadata.names.get(INDEX_PATTERNS) {
        Some(patterns) => (patterns.as_str(), ""),
        None => (
            recorded_value(metadata, LEGACY_INDEX_PATTERNS),
            " For this older backup, the list may have indices of other installations on the same server.",
        ),
    };
    let to_regex = |c: char| match c {
        '*' => ".*".into(),
        _ if c.is_alphanumeric() || "-_".contains(c) => c.to_string(),
        '.' | '+' | '(' | ')' | '{' | '}' | '$' => format!("[{c}]"),
        _ => ".".into(),
    };
    let choices: Vec<String> =
        patterns.split(',').map(|pattern| pattern.chars().map(to_regex).collect()).collect();
    let filter = shell_quote(&format!("$1 ~ /^({})$/ {{ print $1 }}", choices.join("|")));
    let list = format!(
        "{} | awk {filter} | tee \"$DIR/indices\"",
        curl_command("GET", "/_cat/indices?h=index")
    );
    let delete = format!(
        "for index in $(cat \"$DIR/indices\"); do {}\"$index\"; done",
        curl_command("DELETE", "/")
    );
    let text = format!(
        "All changes since the backup are lost. The first command lists the indices in $DIR/indices, and the second deletes them. In \
         between, remove any line that is not this cluster's.{warning}"
    );
    RestoreStep::new("Delete Camunda's indices", text, [list, delete])
}

fn restore_snapshots_step(metadata: &BackupMetadata) -> RestoreStep {
    let restore = |name| {
        curl_command(
            "POST",
            &format!(
                "/_snapshot/{}/{name}/_restore?wait_for_completion=true",
                recorded_value(metadata, REPOSITORY)
            ),
        )
    };
    let names = recorded_value(metadata, SNAPSHOT_NAMES).split(',').filter(|name| !name.is_empty());
    RestoreStep::new(
        "Restore every snapshot",
        "Each answer must have \"failed\":0.",
        names.map(restore),
    )
}
