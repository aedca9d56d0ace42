//! `mainstay group …`

use super::backup::verification;
use crate::{
    args::group::{self as args, Verb},
    exit::{Exit, Failure, Outcome},
    output::{
        Row, Show, bytes, card, clean, grid, local_time, note, or_dash, status_name, text_or_dash,
        variant_name, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    CreateBackup, CreateGroup, Group, GroupBackup, PatchGroup, RestoreGroup, request::Request,
    routes,
};
use mainstay_model::{Error, group::GroupBackupStatus};

/// The prefix of a group backup's ID. No name of a group has it.
const BACKUP_ID_PREFIX: &str = "gb_";

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Create { name, members } => {
            create(session, CreateGroup { name, members: members.concat() }).await
        }
        Verb::Set(args) => set(session, args).await,
        Verb::Pin { backup } => pin(session, routes::pin_group_backup, &backup, "pin").await,
        Verb::Unpin { backup } => pin(session, routes::unpin_group_backup, &backup, "unpin").await,
        Verb::List => session.list_and_show(routes::list_groups()).await,
        Verb::Show { group } if group.starts_with(BACKUP_ID_PREFIX) => {
            session.show(&get_backup(session, &group).await?)
        }
        Verb::Show { group } => session.get_and_show(routes::show_group(&group)).await,
        Verb::Backups { group } => session.list_and_show(routes::list_group_backups(&group)).await,
        Verb::Backup(args) => back_up(session, args).await,
        Verb::Restore(args) => restore(session, args).await,
        Verb::Delete { group } => delete(session, &group).await,
    }
}

async fn get_backup(session: &Session, id: &str) -> Outcome<GroupBackup> {
    session.get(routes::show_group_backup(id)).await
}

async fn create(session: &Session, body: CreateGroup) -> Outcome<()> {
    let action = format!("create group {} with the members {}", body.name, body.members.join(", "));
    let group = session.send_or_plan(routes::create_group(&body), &action).await?;
    session.show(&group)?;
    note(format!("next: mainstay group backup {}", group.name));
    Ok(())
}

/// Changes the current members. Deleted clusters are not among them, so the next backup leaves them
/// out.
async fn set(session: &Session, args: args::Set) -> Outcome<()> {
    let group = session.get(routes::show_group(&args.name)).await?;
    let add = args.add.concat();
    let remove = args.remove.concat();
    for name in &remove {
        if !group.members.contains(name) {
            return Err(Error::not_found("member", name).into());
        }
    }
    let remaining = group.members.into_iter().filter(|member| !remove.contains(member));
    let members: Vec<String> = remaining.chain(add).collect();
    let action = format!("change the members of group {} to {}", group.name, members.join(", "));
    let request = routes::set_group(&args.name, &PatchGroup { members: Some(members) });
    let group = session.send_or_plan(request, &action).await?;
    session.show(&group)?;
    note(format!("next: mainstay group backup {}", group.name));
    Ok(())
}

/// Pins or unpins a group backup, depending on `route`, and shows it.
async fn pin(
    session: &Session,
    route: fn(&str) -> Request<GroupBackup>,
    id: &str,
    verb: &str,
) -> Outcome<()> {
    session.send_and_show(route(id), &format!("{verb} group backup {id}")).await
}

async fn back_up(session: &Session, args: args::Backup) -> Outcome<()> {
    let body = CreateBackup {
        description: args.description,
        retention_days: args.retention_days,
        keep: args.keep,
        storages: args.storages.concat(),
        copy_retention: args.copy_retention.into_iter().flatten().collect(),
        ..Default::default()
    };
    let result = session.perform_for_result(routes::back_up_group(&args.group, &body)).await?;
    let group_backup = get_backup(session, result.group_backup.as_str()).await?;
    session.show(&group_backup)?;
    if group_backup.status != GroupBackupStatus::Completed {
        let reason = group_backup
            .error
            .clone()
            .unwrap_or_else(|| "the backup of at least one member is not completed".into());
        let message = format!(
            "group backup {} ended with status {}: {reason}",
            group_backup.id,
            variant_name(&group_backup.status)
        );
        let parts: Vec<_> =
            group_backup.parts.iter().filter_map(|part| part.backup.as_ref()).collect();
        // Missing off-site copies are only a warning, unless the user chose the storages or the
        // group backup cannot be restored.
        if !body.storages.is_empty()
            || !group_backup.restorable
            || !super::offsite::lack_only_offsite_copies(session, &parts).await?
        {
            return Err(Failure::new(Exit::Failed, message));
        }
        note(format!("warning: {message}; the off-site copies will be retried"));
    }
    note(format!("next: mainstay group restore {} --in-place", group_backup.id));
    Ok(())
}

async fn restore(session: &Session, args: args::Restore) -> Outcome<()> {
    let group_backup = get_backup(session, &args.backup).await?;
    let confirm = args.in_place.then(|| group_backup.group.clone());
    let body = RestoreGroup { in_place: args.in_place, new_suffix: args.new_suffix, confirm };
    let request = routes::restore_group(&args.backup, &body);
    if args.in_place {
        session.confirm(&request, &group_backup.group).await?;
    }
    session.perform(request).await?;
    session.show(&group_backup)?;
    note(
        "all members were restored to this group backup; to list the restores: mainstay restore list",
    );
    Ok(())
}

async fn delete(session: &Session, name: &str) -> Outcome<()> {
    let group = session.get(routes::show_group(name)).await?;
    let action = format!("delete group {name}");
    session.send_or_plan(routes::delete_group(name), &action).await?;
    session.show(&group)?;
    note(format!("group {} deleted; its clusters and their backups are kept", group.name));
    Ok(())
}

impl Row for Group {
    const EMPTY_MESSAGE: &'static str =
        "no groups; create one with `mainstay group create NAME CLUSTER CLUSTER`";
    const HEADER: &'static [&'static str] =
        &["name", "members", "last backup", "status", "created"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.members.join(", "),
            or_dash(self.last_backup.as_ref().map(|backup| backup.created_at), local_time),
            self.last_backup
                .as_ref()
                .map_or("-".into(), |backup| status_name(&backup.status, backup.cancelled)),
            local_time(self.created_at),
        ]
    }
}

impl Show for Group {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("members", self.members.join(", ")),
            ("created", local_time(self.created_at)),
        ];
        if (self.members.len() as u64) < self.size {
            fields.push((
                "missing",
                format!(
                    "{} of {} members were deleted",
                    self.size - self.members.len() as u64,
                    self.size
                ),
            ));
        }
        let mut text = card(&fields);
        match &self.last_backup {
            Some(backup) => text.push_str(&format!("\n\nNewest backup:\n{}", backup.to_text())),
            None => text.push_str(&format!(
                "\n\nNo group backup yet; to make one: mainstay group backup {}",
                self.name
            )),
        }
        text
    }
}

impl Row for GroupBackup {
    const EMPTY_MESSAGE: &'static str = "no backups of this group";
    const HEADER: &'static [&'static str] =
        &["id", "group", "status", "restorable", "clusters", "created", "description"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.group.clone(),
            status_name(&self.status, self.cancelled),
            yes_no(self.restorable),
            self.parts.iter().map(|part| part.cluster.clone()).collect::<Vec<_>>().join(", "),
            local_time(self.created_at),
            clean(&self.description),
        ]
    }
}

impl Show for GroupBackup {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("group", self.group.clone()),
            ("status", status_name(&self.status, self.cancelled)),
            ("restorable", yes_no(self.restorable)),
            ("pinned", yes_no(self.pinned)),
            ("description", clean(&self.description)),
            ("created", local_time(self.created_at)),
            ("finished", or_dash(self.finished_at, local_time)),
        ];
        fields
            .extend(self.error.as_deref().filter(|_| !self.cancelled).map(|e| ("error", clean(e))));
        let part_row = |part: &mainstay_api_types::GroupPart| match &part.backup {
            Some(backup) => {
                let position = text_or_dash(&backup.position);
                vec![
                    part.cluster.clone(),
                    part.backup_id.clone(),
                    status_name(&backup.status, backup.cancelled),
                    verification(&backup.proof),
                    or_dash(backup.data_bytes, bytes),
                    position,
                ]
            }
            None => vec![
                part.cluster.clone(),
                part.backup_id.clone(),
                "deleted".into(),
                "-".into(),
                "-".into(),
                "-".into(),
            ],
        };
        let parts = grid(
            &["cluster", "backup", "status", "verification", "size", "position"],
            self.parts.iter().map(part_row),
        );
        format!("{}\n\n{parts}", card(&fields))
    }
}
