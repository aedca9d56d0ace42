//! `mainstay group …`

use super::backup::verification;
use crate::{
    args::group::{self as args, Verb},
    exit::{Exit, Failure, Outcome},
    output::{
        Row, Show, bytes, card, clean, grid, local, note, or_dash, status_word, word, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    CreateBackup, CreateGroup, Group, GroupBackup, PatchGroup, RestoreGroup, request::Request,
    routes,
};
use mainstay_model::{Error, group::GroupBackupStatus};

/// What a group backup's id begins with; no name of a group looks like one.
const BACKUP: &str = "gb_";

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Create { name, members } => {
            create(s, CreateGroup { name, members: members.concat() }).await?
        }
        Verb::Set(a) => set(s, a).await?,
        Verb::Pin { backup } => pin(s, routes::pin_group_backup, &backup, "pin").await?,
        Verb::Unpin { backup } => pin(s, routes::unpin_group_backup, &backup, "unpin").await?,
        Verb::List => s.show(&s.list(routes::list_groups()).await?)?,
        Verb::Show { group } if group.starts_with(BACKUP) => s.show(&whole(s, &group).await?)?,
        Verb::Show { group } => s.show(&s.get(routes::show_group(&group)).await?)?,
        Verb::Backups { group } => s.show(&s.list(routes::list_group_backups(&group)).await?)?,
        Verb::Backup(a) => return back_up(s, a).await,
        Verb::Restore(a) => restore(s, a).await?,
        Verb::Delete { group } => delete(s, &group).await?,
    }
    Ok(Exit::Done)
}

async fn whole(s: &Session, id: &str) -> Outcome<GroupBackup> {
    s.get(routes::show_group_backup(id)).await
}

async fn create(s: &Session, body: CreateGroup) -> Outcome<()> {
    let would = format!("create group {} with the members {}", body.name, body.members.join(", "));
    if let Some(group) = s.at_once(routes::create_group(&body), &would).await? {
        s.show(&group)?;
        note(format!("next: mainstay group backup {}", group.name));
    }
    Ok(())
}

/// Of the members as they are now; those that were deleted are no members of the next backup.
async fn set(s: &Session, a: args::Set) -> Outcome<()> {
    let group = s.get(routes::show_group(&a.name)).await?;
    let add = a.add.concat();
    let remove = a.remove.concat();
    for name in &remove {
        if !group.members.contains(name) {
            return Err(Error::not_found("member", name).into());
        }
    }
    let kept = group.members.into_iter().filter(|m| !remove.contains(m));
    let members: Vec<String> = kept.chain(add).collect();
    let would = format!("change the members of group {} to {}", group.name, members.join(", "));
    let ask = routes::set_group(&a.name, &PatchGroup { members: Some(members) });
    if let Some(group) = s.at_once(ask, &would).await? {
        s.show(&group)?;
        note(format!("next: mainstay group backup {}", group.name));
    }
    Ok(())
}

async fn pin(
    s: &Session,
    route: fn(&str) -> Request<GroupBackup>,
    id: &str,
    verb: &str,
) -> Outcome<()> {
    if let Some(whole) = s.at_once(route(id), &format!("{verb} group backup {id}")).await? {
        s.show(&whole)?;
    }
    Ok(())
}

async fn back_up(s: &Session, a: args::Backup) -> Outcome {
    let body = CreateBackup {
        description: a.description,
        retention_days: a.retention_days,
        keep: a.keep,
        storages: a.storages.concat(),
        copy_retention: a.copy_retention.into_iter().flatten().collect(),
        ..Default::default()
    };
    let Some(done) = s.result(routes::back_up_group(&a.group, &body)).await? else {
        return Ok(Exit::Done);
    };
    let made = whole(s, done.group_backup.as_str()).await?;
    s.show(&made)?;
    if made.status != GroupBackupStatus::Completed {
        let why = made
            .error
            .clone()
            .unwrap_or_else(|| "the backup of at least one member is not completed".into());
        let sentence =
            format!("group backup {} ended with status {}: {why}", made.id, word(&made.status));
        let parts: Vec<_> = made.parts.iter().filter_map(|part| part.backup.as_ref()).collect();
        if !body.storages.is_empty()
            || !made.restorable
            || !super::offsite::lack_only_offsite_copies(s, &parts).await?
        {
            return Err(Failure::new(Exit::Failed, sentence));
        }
        note(format!("warning: {sentence}; the off-site copies will be retried"));
    }
    note(format!("next: mainstay group restore {} --in-place", made.id));
    Ok(Exit::Done)
}

async fn restore(s: &Session, a: args::Restore) -> Outcome<()> {
    let made = whole(s, &a.backup).await?;
    let confirm = a.in_place.then(|| made.group.clone());
    let body = RestoreGroup { in_place: a.in_place, new_suffix: a.new_suffix, confirm };
    let ask = routes::restore_group(&a.backup, &body);
    if a.in_place {
        s.confirm(&ask, &made.group).await?;
    }
    if s.perform(ask).await?.is_some() {
        s.show(&made)?;
        note(
            "all members were restored to this group backup; to list the restores: mainstay restore list",
        );
    }
    Ok(())
}

async fn delete(s: &Session, name: &str) -> Outcome<()> {
    let group = s.get(routes::show_group(name)).await?;
    let would = format!("delete group {name}");
    if s.at_once(routes::delete_group(name), &would).await?.is_some() {
        s.show(&group)?;
        note(format!("group {} deleted; its clusters and their backups are kept", group.name));
    }
    Ok(())
}

impl Row for Group {
    const NONE: &'static str =
        "no groups; create one with `mainstay group create NAME CLUSTER CLUSTER`";
    const HEADER: &'static [&'static str] =
        &["name", "members", "last backup", "status", "created"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.members.join(", "),
            or_dash(self.last_backup.as_ref().map(|b| b.created_at), local),
            self.last_backup.as_ref().map_or("-".into(), |b| status_word(&b.status, b.cancelled)),
            local(self.created_at),
        ]
    }
}

impl Show for Group {
    fn people(&self) -> String {
        let mut fields = vec![
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("members", self.members.join(", ")),
            ("created", local(self.created_at)),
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
            Some(backup) => text.push_str(&format!("\n\nNewest backup:\n{}", backup.people())),
            None => text.push_str(&format!(
                "\n\nNo group backup yet; to make one: mainstay group backup {}",
                self.name
            )),
        }
        text
    }
}

impl Row for GroupBackup {
    const NONE: &'static str = "no backups of this group";
    const HEADER: &'static [&'static str] =
        &["id", "group", "status", "restorable", "clusters", "created", "description"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.group.clone(),
            status_word(&self.status, self.cancelled),
            yes_no(self.restorable),
            self.parts.iter().map(|p| p.cluster.clone()).collect::<Vec<_>>().join(", "),
            local(self.created_at),
            clean(&self.description),
        ]
    }
}

impl Show for GroupBackup {
    fn people(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("group", self.group.clone()),
            ("status", status_word(&self.status, self.cancelled)),
            ("restorable", yes_no(self.restorable)),
            ("pinned", yes_no(self.pinned)),
            ("description", clean(&self.description)),
            ("created", local(self.created_at)),
            ("finished", or_dash(self.finished_at, local)),
        ];
        fields
            .extend(self.error.as_deref().filter(|_| !self.cancelled).map(|e| ("error", clean(e))));
        let part = |p: &mainstay_api_types::GroupPart| match &p.backup {
            Some(b) => {
                let position = b.position.clone().unwrap_or_else(|| "-".into());
                vec![
                    p.cluster.clone(),
                    p.backup_id.clone(),
                    status_word(&b.status, b.cancelled),
                    verification(&b.proof),
                    or_dash(b.data_bytes, bytes),
                    position,
                ]
            }
            None => vec![
                p.cluster.clone(),
                p.backup_id.clone(),
                "deleted".into(),
                "-".into(),
                "-".into(),
                "-".into(),
            ],
        };
        let parts = grid(
            &["cluster", "backup", "status", "verification", "size", "position"],
            self.parts.iter().map(part),
        );
        format!("{}\n\n{parts}", card(&fields))
    }
}
