//! The restore, which a person does: only they can stop and start Camunda. The search server comes before Zeebe.

use super::{
    REPOSITORY, REPOSITORY_DIR, SEARCH_URL, STORE_DIR,
    stores::{SNAPSHOTS, ZEEBE},
};
use crate::attached::{check_files, quoted};
use mainstay_drivers::attached::URL;
use mainstay_model::backup::{Facts, RestoreStep};

/// In the names of the facts, beside the settings.
pub(super) const ID: &str = "backup_id";
pub(super) const PARTITIONS: &str = "partitions";
pub(super) const SNAPSHOT_NAMES: &str = "snapshots";
pub(super) const INDICES: &str = "indices";

pub(super) fn steps(facts: &Facts) -> Vec<RestoreStep> {
    let name = |key: &str| facts.names.get(key).map_or("", |value| value.trim_end_matches('/'));
    let (version, partitions) = (&facts.engine_version, name(PARTITIONS));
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
        "On each broker, move its data directory away, then run this in Camunda's directory. In a container, set ZEEBE_RESTORE=true and \
         ZEEBE_RESTORE_FROM_BACKUP_ID for one start instead. Wait for \"Successfully restored broker from backup\".",
        [format!("bin/restore --backupId={}", quoted(name(ID)))],
    );
    let start = RestoreStep::new(
        "Start Camunda and resume exporting",
        "The backup was made while exporting was paused. The first answer must have \"status\":204, the second \"UP\". Then start a process \
         instance, see that Operate shows it, and resume the backup schedule.",
        [("-X POST ", "exporting/resume"), ("", "health")]
            .map(|(how, path)| format!("curl -sS {how}{}", quoted(&format!("{}/actuator/{path}", name(URL))))),
    );
    [check_files(), prepare].into_iter().chain(search_steps(facts)).chain([brokers, start]).collect()
}

fn search_steps(facts: &Facts) -> [RestoreStep; 3] {
    let name = |key: &str| facts.names.get(key).map_or("", |value| value.trim_end_matches('/'));
    let (repository, store) = (quoted(name(REPOSITORY_DIR)), quoted(name(STORE_DIR)));
    let curl = |method: &str, path: &str| format!("curl -sS --fail-with-body $LOGIN -X {method} \"$SEARCH\"{}", quoted(path));
    let registered = format!("/_snapshot/{}", name(REPOSITORY));
    let put_back = |from: &str, to: &str| {
        format!(
            "find {to}/ -mindepth 1 -delete && cp -r \"$DIR/{from}/.\" {to} && chmod -R --reference={to} {to}/ && chown -R --reference={to} {to}/"
        )
    };
    let files = vec![
        format!("SEARCH={} LOGIN=''", quoted(name(SEARCH_URL))),
        curl("GET", &registered) + " | sed 's/^{\"[^\"]*\"://; s/}$//; s/\"uuid\":\"[^\"]*\",//' > \"$DIR/repository.json\"",
        curl("DELETE", &registered),
        put_back(SNAPSHOTS, &repository),
        put_back(ZEEBE, &store),
        curl("PUT", &registered) + " -H 'Content-Type: application/json' -d @\"$DIR/repository.json\"",
    ];
    let list = curl("GET", &format!("/_cat/indices/{}?h=index", name(INDICES)));
    let delete = format!("for index in $({list}); do {}\"$index\"; done", curl("DELETE", "/"));
    let restore = name(SNAPSHOT_NAMES).split(',').map(|one| curl("POST", &format!("{registered}/{one}/_restore?wait_for_completion=true")));
    [
        RestoreStep::new(
            "Put the files back into Camunda's stores",
            "This deletes what both directories have now. For another cluster, change the address and the directories. If the search \
             server needs a login, set LOGIN to curl's options for it, such as --netrc.",
            files,
        ),
        RestoreStep::new(
            "Delete Camunda's indices",
            "All changes since the backup are lost. The first command lists the indices; check that they are all Camunda's.",
            [list, delete],
        ),
        RestoreStep::new("Restore every snapshot", "Each answer must have \"failed\":0.", restore),
    ]
}
