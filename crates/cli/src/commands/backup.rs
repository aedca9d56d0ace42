//! `mainstay backup …`

use super::{backup_selector::resolve, control_plane, download};
use crate::{
    args::backup::{Create, Verb},
    exit::{Exit, Failure, Outcome},
    output::{
        Format, Row, Show, bytes, card, check_result, clean, grid, local_time, note, or_dash,
        seconds, status_name, text_or_dash, variant_name, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    Backup, Commands, Confirm, CopyBackup, CopyCommands, CreateBackup, request::Request, routes,
};
use mainstay_model::{
    backup::{BackupKind, BackupStatus, COMPLETE_CHECK, Verification},
    open_enum::OpenEnum,
};
use serde::Serialize;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Create(args) => create(session, args).await,
        Verb::List { filter, status, kind } => {
            let request = filter
                .cluster
                .as_deref()
                .map_or_else(routes::list_backups, routes::list_cluster_backups);
            let request = request.with_optional_query(&[("status", status), ("kind", kind)]);
            session.show(&BackupList(session.list(request).await?))
        }
        Verb::Show(args) => show(session, &resolve(session, args).await?).await,
        Verb::Verify(args) => {
            session.perform_and_show(routes::verify_backup(&resolve(session, args).await?)).await
        }
        Verb::Drill(args) => {
            session.perform_and_show(routes::drill_backup(&resolve(session, args).await?)).await
        }
        Verb::Drills { cluster } => session.list_and_show(routes::list_drills(&cluster)).await,
        Verb::Download(args) => download::run(session, args).await,
        Verb::Delete(args) => delete(session, &args.backup).await,
        Verb::Undelete(args) => {
            change(session, routes::undelete_backup, &args.backup, "undelete").await
        }
        Verb::Pin(args) => {
            change(session, routes::pin_backup, &resolve(session, args).await?, "pin").await
        }
        Verb::Copy(args) => {
            let backup = resolve(session, args.backup).await?;
            let body = CopyBackup { storage: args.storage };
            session.perform_and_show(routes::copy_backup(&backup, &body)).await
        }
        Verb::Unpin(args) => change(session, routes::unpin_backup, &args.backup, "unpin").await,
        // The first option that is given decides: `--save-kit`, then `--delete-earlier`.
        Verb::ControlPlane { save_kit: Some(file), rotate_key, .. } => {
            control_plane::save_kit(session, file, rotate_key).await
        }
        Verb::ControlPlane { delete_earlier: true, .. } => {
            control_plane::delete_earlier(session).await
        }
        Verb::ControlPlane { now, .. } => control_plane::run(session, now).await,
    }
}

async fn get(session: &Session, id: &str) -> Outcome<Backup> {
    session.get(routes::show_backup(id)).await
}

/// Shows a backup. The text output adds the commands that restore it without Mainstay.
async fn show(session: &Session, id: &str) -> Outcome<()> {
    let backup = get(session, id).await?;
    session.show(&backup)?;
    if session.format() == Format::Table && backup.copies.iter().any(|copy| copy.snapshot.is_some())
    {
        let commands = session.get(routes::show_commands(id)).await?;
        crate::output::write(&format!("\n{}", commands.to_text()))?;
    }
    Ok(())
}

async fn create(session: &Session, args: Create) -> Outcome<()> {
    let body = CreateBackup {
        description: args.description,
        retention_days: args.retention_days,
        keep: args.keep,
        storages: args.storages.concat(),
        dual_region: args.dual_region,
        copy_retention: args.copy_retention.into_iter().flatten().collect(),
        stop_nodes: args.stop_nodes,
    };
    let request = routes::create_backup(&args.cluster, &body);
    let result = session.perform_for_result(request).await?;
    let backup = get(session, result.backup.as_str()).await?;
    session.show(&backup)?;
    if let Some(check) = backup.checks.iter().find(|c| c.name == COMPLETE_CHECK && c.failed()) {
        let message = format!("backup {} is incomplete: {}", backup.id, check.detail);
        return Err(Failure::new(Exit::Failed, message));
    }
    if backup.status != BackupStatus::Completed {
        let reason = backup.error.clone().unwrap_or_else(|| describe_failed_copies(&backup));
        let message = format!(
            "backup {} ended with status {}: {reason}",
            backup.id,
            variant_name(&backup.status)
        );
        // A missing off-site copy is only a warning, unless the user chose where the copies go.
        let chose_storages = !body.storages.is_empty() || body.dual_region;
        if chose_storages || !super::offsite::lack_only_offsite_copies(session, &[&backup]).await? {
            return Err(Failure::new(Exit::Failed, message));
        }
        note(format!("warning: {message}; the off-site copy will be retried"));
    }
    note(format!("next: mainstay restore plan {} --to {}", backup.id, backup.cluster));
    Ok(())
}

/// Lists the copies that are not completed, each with its error.
fn describe_failed_copies(backup: &Backup) -> String {
    let failed = backup.copies.iter().filter(|copy| {
        !matches!(
            copy.status.known(),
            Some(BackupStatus::Completed | BackupStatus::Deleting | BackupStatus::Expired)
        )
    });
    failed
        .map(|copy| {
            format!(
                "storage {}: {}",
                copy.storage,
                copy.error.as_deref().unwrap_or("not completed")
            )
        })
        .collect::<Vec<_>>()
        .join("; ")
}

async fn delete(session: &Session, id: &str) -> Outcome<()> {
    let backup = get(session, id).await?;
    let request = routes::delete_backup(id, &Confirm { confirm: Some(backup.id.clone()) });
    session.confirm(&request, &backup.id).await?;
    session.perform(request).await?;
    session.show(&backup)?;
    note(format!("backup {} deleted", backup.id));
    Ok(())
}

/// Sends a request that changes a backup, such as `pin`, and shows the backup.
async fn change(
    session: &Session,
    route: fn(&str) -> Request<Backup>,
    id: &str,
    verb: &str,
) -> Outcome<()> {
    session.send_and_show(route(id), &format!("{verb} backup {id}")).await
}

/// Names a backup's kind. The API also calls those `scheduled` that Mainstay made for its own work,
/// such as rebuilding replicas.
fn kind(backup: &Backup) -> String {
    if backup.kind == BackupKind::Scheduled && backup.schedule.is_none() {
        "automatic".into()
    } else {
        variant_name(&backup.kind)
    }
}

/// Says how far a backup was checked.
pub fn verification(proof: &OpenEnum<Verification>) -> String {
    let name = variant_name(proof);
    if name == "drilled" { "restore tested".into() } else { name }
}

impl Row for Backup {
    const EMPTY_MESSAGE: &'static str =
        "no backups; create one with `mainstay backup create CLUSTER`";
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
            status_name(&self.status, self.cancelled),
            verification(&self.proof),
            or_dash(self.data_bytes, bytes),
            local_time(self.data_as_of.unwrap_or(self.created_at)),
            or_dash(self.expires_at, local_time),
            self.description.clone(),
        ]
    }
}

/// A list that has the column `contains` only if one of its backups says what it contains.
#[derive(Serialize)]
#[serde(transparent)]
struct BackupList(Vec<Backup>);

impl Show for BackupList {
    fn to_text(&self) -> String {
        if self.0.iter().all(|backup| backup.contents.is_none()) {
            return self.0.to_text();
        }
        let header = [<Backup as Row>::HEADER, &["contains"][..]].concat();
        let row = |backup: &Backup| {
            let mut cells = backup.cells();
            cells.push(text_or_dash(&backup.contents));
            cells
        };
        grid(&header, self.0.iter().map(row))
    }
}

impl Show for Backup {
    fn to_text(&self) -> String {
        let duration = self.finished_at.map(|time| time.seconds_since(self.created_at));
        let mut fields = vec![
            ("id", self.id.clone()),
            ("cluster", self.cluster.clone()),
            ("description", self.description.clone()),
            ("kind", kind(self)),
            ("status", status_name(&self.status, self.cancelled)),
            ("verification", verification(&self.proof)),
            (
                "engine",
                super::engine::with_build(
                    &self.engine,
                    &self.engine_version,
                    self.engine_build.as_deref(),
                ),
            ),
            ("position", text_or_dash(&self.position)),
            ("size", or_dash(self.data_bytes, bytes)),
            ("data as of", or_dash(self.data_as_of, local_time)),
            ("created", local_time(self.created_at)),
            ("duration", or_dash(duration, seconds)),
            ("kept", self.keep_reason.clone()),
            ("expires", or_dash(self.expires_at, local_time)),
            ("pinned", yes_no(self.pinned)),
        ];
        fields.extend(self.contents.clone().map(|contents| ("contains", contents)));
        fields.extend(self.left_out.clone().map(|rows| ("left out", rows)));
        fields.extend(self.group_backup.clone().map(|group| ("group backup", group)));
        fields.extend(self.deleting_until.map(|time| ("undelete until", local_time(time))));
        fields.extend(self.drill.as_ref().map(|test| {
            let result = if test.ok { "passed" } else { "failed" };
            // A test that broke off has no duration.
            let duration = if test.seconds > 0.0 {
                format!(" in {}", seconds(test.seconds))
            } else {
                String::new()
            };
            ("last restore test", format!("{result}{duration} at {}", local_time(test.at)))
        }));
        fields.extend(self.error.clone().filter(|_| !self.cancelled).map(|e| ("error", e)));
        let copies = grid(
            &["storage", "status", "new data", "verified", "locked until", "expires", "snapshot"],
            self.copies.iter().map(|copy| copy_cells(copy, self.cancelled)),
        );
        let check = |check_row: &mainstay_model::backup::Check| {
            vec![check_row.name.clone(), check_result(check_row), check_row.detail.clone()]
        };
        let checks = if self.checks.is_empty() {
            String::new()
        } else {
            format!("\n\n{}", grid(&["check", "passed", "detail"], self.checks.iter().map(check)))
        };
        format!("{}\n\n{copies}{checks}", card(&fields))
    }
}

/// Returns a copy's row in the table of `backup show`. The snapshot's ID is shortened.
fn copy_cells(copy: &mainstay_api_types::BackupCopy, is_cancelled: bool) -> Vec<String> {
    let lock_problem =
        copy.lock_error.as_ref().map(|e| format!("; not locked: {e}")).unwrap_or_default();
    let reason = copy.error.as_ref().or(copy.keep_reason.as_ref());
    let detail = reason.map(|reason| format!(": {reason}")).unwrap_or_default() + &lock_problem;
    let status = if is_cancelled {
        "cancelled".into()
    } else {
        format!("{}{detail}", variant_name(&copy.status))
    };
    let snapshot = copy.snapshot.as_deref().map_or("-".into(), |id| id.chars().take(12).collect());
    vec![
        copy.storage.clone(),
        status,
        or_dash(copy.added_bytes, bytes),
        or_dash(copy.verified_at, local_time),
        or_dash(copy.locked_until, local_time),
        or_dash(copy.expires_at, local_time),
        snapshot,
    ]
}

/// Formats the commands that restore a copy without Mainstay.
fn manual_restore_text(copy: &CopyCommands) -> String {
    let lines = match &copy.error {
        Some(reason) => format!("  not available now: {}", clean(reason)),
        None => copy
            .commands
            .iter()
            .map(|command| format!("  {}", clean(command)))
            .collect::<Vec<_>>()
            .join("\n"),
    };
    let restic_note = if copy.commands.iter().any(|command| command.starts_with("restic ")) {
        RESTIC_NOTE
    } else {
        ""
    };
    let needs_key = copy.commands.iter().any(|command| command.contains("RECOVERY-KEY-FILE"));
    let key_note = if needs_key { KEY_NOTE } else { "" };
    let storage = &copy.storage;
    format!("To restore without Mainstay from storage {storage}:\n{lines}\n{key_note}{restic_note}")
}

const KEY_NOTE: &str = "  RECOVERY-KEY-FILE is not a kit. To write it: mainstay project recovery-key PROJECT --file FILE\n";

/// Says which restic commands are safe while Mainstay uses the repository.
const RESTIC_NOTE: &str = "  Reading with restic is always safe; if it misses a file that Mainstay has just replaced, repeat the command.\n  \
                      restic forget and restic prune fail while Mainstay writes to the repository: try\n  \
                      again later. Do not run restic unlock --remove-all before them: they could delete a backup that is being made.\n";

impl Show for Commands {
    fn to_text(&self) -> String {
        self.copies.iter().map(manual_restore_text).collect::<Vec<_>>().join("\n")
    }
}
