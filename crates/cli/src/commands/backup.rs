//! `mainstay backup …`

use super::{backup_selector::resolve, control_plane, download};
use crate::{
    args::backup::{Create, Verb},
    exit::{Exit, Failure, Outcome},
    output::{
        Format, Row, Show, bytes, card, clean, grid, local, note, or_dash, passed, seconds,
        status_word, word, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    Backup, Commands, Confirm, CopyBackup, CopyCommands, CreateBackup, Operation, request::Request,
    routes,
};
use mainstay_model::{
    BackupId,
    backup::{BackupKind, BackupStatus, Verification},
};
use serde::{Serialize, de::DeserializeOwned};

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Create(a) => create(s, a).await,
        Verb::List { filter, status, kind } => {
            list(s, filter.name(), &[("status", status), ("kind", kind)]).await
        }
        Verb::Show(a) => show(s, &resolve(s, a).await?).await,
        Verb::Verify(a) => {
            show_after(s, routes::verify_backup(&resolve(s, a).await?), |done| done.backup).await
        }
        Verb::Drill(a) => {
            show_after(s, routes::drill_backup(&resolve(s, a).await?), |done| done.backup).await
        }
        Verb::Drills { cluster } => super::restore_tests::list(s, &cluster).await,
        Verb::Download(a) => download::run(s, a).await,
        Verb::Delete(a) => delete(s, &a.backup).await,
        Verb::Undelete(a) => change(s, routes::undelete_backup, &a.backup, "undelete").await,
        Verb::Pin(a) => change(s, routes::pin_backup, &resolve(s, a).await?, "pin").await,
        Verb::Copy(a) => {
            show_after(
                s,
                routes::copy_backup(
                    &resolve(s, a.backup).await?,
                    &CopyBackup { storage: a.storage },
                ),
                |done| done.backup,
            )
            .await
        }
        Verb::Unpin(a) => change(s, routes::unpin_backup, &a.backup, "unpin").await,
        Verb::ControlPlane { save_kit: Some(file), rotate_key, .. } => {
            control_plane::save_kit(s, file, rotate_key).await
        }
        Verb::ControlPlane { delete_earlier: true, .. } => control_plane::delete_earlier(s).await,
        Verb::ControlPlane { now, .. } => control_plane::run(s, now).await,
    }
}

async fn get(s: &Session, id: &str) -> Outcome<Backup> {
    s.get(routes::show_backup(id)).await
}

async fn list(s: &Session, cluster: Option<String>, filters: &[(&str, Option<String>)]) -> Outcome {
    let request =
        cluster.as_deref().map_or_else(routes::list_backups, routes::list_cluster_backups);
    let filters: Vec<(&str, &str)> =
        filters.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    s.show(&BackupList(s.list(request.with_query(&filters)).await?))?;
    Ok(Exit::Done)
}

async fn show(s: &Session, id: &str) -> Outcome {
    let backup = get(s, id).await?;
    s.show(&backup)?;
    if s.format() == Format::Table && backup.copies.iter().any(|c| c.snapshot.is_some()) {
        let commands = s.get(routes::show_commands(id)).await?;
        crate::output::write(&format!("\n{}", commands.people()))?;
    }
    Ok(Exit::Done)
}

async fn create(s: &Session, a: Create) -> Outcome {
    let body = CreateBackup {
        description: a.description,
        retention_days: a.retention_days,
        keep: a.keep,
        storages: a.storages.concat(),
        dual_region: a.dual_region,
        copy_retention: a.copy_retention.into_iter().flatten().collect(),
        stop_nodes: a.stop_nodes,
    };
    let ask = routes::create_backup(&a.cluster, &body);
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    let backup = get(s, done.backup.as_str()).await?;
    s.show(&backup)?;
    if backup.status != BackupStatus::Completed {
        let why = backup.error.clone().unwrap_or_else(|| copies_at_fault(&backup));
        let sentence =
            format!("backup {} ended with status {}: {why}", backup.id, word(&backup.status));
        if !body.storages.is_empty()
            || body.dual_region
            || !super::offsite::lack_only_offsite_copies(s, &[&backup]).await?
        {
            return Err(Failure::new(Exit::Failed, sentence));
        }
        note(format!("warning: {sentence}; the off-site copy will be retried"));
    }
    note(format!("next: mainstay restore plan {} --to {}", backup.id, backup.cluster));
    Ok(Exit::Done)
}

fn copies_at_fault(b: &Backup) -> String {
    let bad = b.copies.iter().filter(|c| {
        !matches!(
            c.status,
            BackupStatus::Completed | BackupStatus::Deleting | BackupStatus::Expired
        )
    });
    bad.map(|c| format!("storage {}: {}", c.storage, c.error.as_deref().unwrap_or("not completed")))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Runs an operation, and shows the backup that its result names.
async fn show_after<O: DeserializeOwned>(
    s: &Session,
    ask: Request<Operation, O>,
    backup: fn(O) -> BackupId,
) -> Outcome {
    let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
    s.show(&get(s, backup(done).as_str()).await?)?;
    Ok(Exit::Done)
}

async fn delete(s: &Session, id: &str) -> Outcome {
    let backup = get(s, id).await?;
    let ask = routes::delete_backup(id, &Confirm { confirm: Some(backup.id.clone()) });
    s.confirm(&ask, &backup.id).await?;
    if s.perform(ask).await?.is_some() {
        s.show(&backup)?;
        note(format!("backup {} deleted", backup.id));
    }
    Ok(Exit::Done)
}

async fn change(s: &Session, route: fn(&str) -> Request<Backup>, id: &str, verb: &str) -> Outcome {
    if let Some(backup) = s.at_once(route(id), &format!("{verb} backup {id}")).await? {
        s.show(&backup)?;
    }
    Ok(Exit::Done)
}

/// The API also calls a backup `scheduled` that Mainstay made for its own work, such as rebuilding
/// replicas.
fn kind(backup: &Backup) -> String {
    if backup.kind == BackupKind::Scheduled && backup.schedule.is_none() {
        "automatic".into()
    } else {
        word(&backup.kind)
    }
}

/// How far a backup was checked, for people.
pub fn verification(proof: &Verification) -> String {
    let word = word(proof);
    if word == "drilled" { "restore tested".into() } else { word }
}

impl Row for Backup {
    const NONE: &'static str = "no backups; create one with `mainstay backup create CLUSTER`";
    const HEADER: &'static [&'static str] = &[
        "id",
        "cluster",
        "kind",
        "status",
        "verification",
        "size",
        "data as of",
        "expires",
        "description",
    ];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.cluster.clone(),
            kind(self),
            status_word(&self.status, self.cancelled),
            verification(&self.proof),
            or_dash(self.data_bytes, bytes),
            local(self.data_as_of.unwrap_or(self.created_at)),
            or_dash(self.expires_at, local),
            self.description.clone(),
        ]
    }
}

/// A list that has the column `contains` only if one of its backups says what it contains.
#[derive(Serialize)]
#[serde(transparent)]
struct BackupList(Vec<Backup>);

impl Show for BackupList {
    fn people(&self) -> String {
        if self.0.iter().all(|backup| backup.contents.is_none()) {
            return self.0.people();
        }
        let header = [<Backup as Row>::HEADER, &["contains"][..]].concat();
        let row = |backup: &Backup| {
            let mut cells = backup.cells();
            cells.push(backup.contents.clone().unwrap_or_else(|| "-".into()));
            cells
        };
        grid(&header, self.0.iter().map(row))
    }
}

impl Show for Backup {
    fn people(&self) -> String {
        let took = self.finished_at.map(|t| t.seconds_since(self.created_at));
        let mut fields = vec![
            ("id", self.id.clone()),
            ("cluster", self.cluster.clone()),
            ("description", self.description.clone()),
            ("kind", kind(self)),
            ("status", status_word(&self.status, self.cancelled)),
            ("verification", verification(&self.proof)),
            (
                "engine",
                super::engine::with_build(
                    &self.engine,
                    &self.engine_version,
                    self.engine_build.as_deref(),
                ),
            ),
            ("position", self.position.clone().unwrap_or_else(|| "-".into())),
            ("size", or_dash(self.data_bytes, bytes)),
            ("data as of", or_dash(self.data_as_of, local)),
            ("created", local(self.created_at)),
            ("duration", or_dash(took, seconds)),
            ("kept", self.keep_reason.clone()),
            ("expires", or_dash(self.expires_at, local)),
            ("pinned", yes_no(self.pinned)),
        ];
        fields.extend(self.contents.clone().map(|contents| ("contains", contents)));
        fields.extend(self.left_out.clone().map(|rows| ("left out", rows)));
        fields.extend(self.group_backup.clone().map(|g| ("group backup", g)));
        fields.extend(self.deleting_until.map(|t| ("undelete until", local(t))));
        fields.extend(self.drill.as_ref().map(|d| {
            let result = if d.ok { "passed" } else { "failed" };
            // A test that broke off has no duration.
            let took =
                if d.seconds > 0.0 { format!(" in {}", seconds(d.seconds)) } else { String::new() };
            ("last restore test", format!("{result}{took} at {}", local(d.at)))
        }));
        fields.extend(self.error.clone().filter(|_| !self.cancelled).map(|e| ("error", e)));
        let copy = |c: &mainstay_api_types::BackupCopy| {
            let unlocked =
                c.lock_error.as_ref().map(|e| format!("; not locked: {e}")).unwrap_or_default();
            let why = c
                .error
                .as_ref()
                .or(c.keep_reason.as_ref())
                .map(|e| format!(": {e}"))
                .unwrap_or_default()
                + &unlocked;
            let status = if self.cancelled {
                "cancelled".into()
            } else {
                format!("{}{why}", word(&c.status))
            };
            let snapshot =
                c.snapshot.as_deref().map_or("-".into(), |s| s.chars().take(12).collect());
            vec![
                c.storage.clone(),
                status,
                or_dash(c.added_bytes, bytes),
                or_dash(c.verified_at, local),
                or_dash(c.locked_until, local),
                or_dash(c.expires_at, local),
                snapshot,
            ]
        };
        let copies = grid(
            &["storage", "status", "new data", "verified", "locked until", "expires", "snapshot"],
            self.copies.iter().map(copy),
        );
        let check =
            |c: &mainstay_model::backup::Check| vec![c.name.clone(), passed(c), c.detail.clone()];
        let checks = if self.checks.is_empty() {
            String::new()
        } else {
            format!("\n\n{}", grid(&["check", "passed", "detail"], self.checks.iter().map(check)))
        };
        format!("{}\n\n{copies}{checks}", card(&fields))
    }
}

fn by_hand(copy: &CopyCommands) -> String {
    let lines = match &copy.error {
        Some(why) => format!("  not available now: {}", clean(why)),
        None => {
            copy.commands.iter().map(|c| format!("  {}", clean(c))).collect::<Vec<_>>().join("\n")
        }
    };
    let beside = if copy.commands.iter().any(|c| c.starts_with("restic ")) { BESIDE } else { "" };
    format!("To restore without Mainstay from storage {}:\n{lines}\n{beside}", copy.storage)
}

/// What restic may do while Mainstay is at work.
const BESIDE: &str = "  Reading with restic is always safe; if it misses a file that Mainstay has just replaced, repeat the command.\n  \
                      restic forget and restic prune fail while Mainstay writes to the repository: try\n  \
                      again later. Do not run restic unlock --remove-all before them: they could delete a backup that is being made.\n";

impl Show for Commands {
    fn people(&self) -> String {
        self.copies.iter().map(by_hand).collect::<Vec<_>>().join("\n")
    }
}
