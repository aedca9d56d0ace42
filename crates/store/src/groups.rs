//! Backup groups and their backups. A group backup outlives its group, as do the backups of its
//! members.

use crate::{Page, Paging, doc, error::map_unique_violation, query::Query, select::Select};
use mainstay_model::{
    Error, ErrorCode, GroupBackupId, GroupId, ProjectId, Result, Time,
    group::{Group, GroupBackup},
};
use sqlx::AnyConnection;

const BACKUPS: &str = "group_backups";

pub async fn insert(conn: &mut AnyConnection, group: &Group) -> Result<()> {
    Query::new("INSERT INTO backup_groups (id, project, name, doc) VALUES ($1, $2, $3, $4)")
        .bind(group.id.as_str())
        .bind(group.project.as_str())
        .bind(group.name.as_str())
        .bind(doc::write(group)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::NameTaken, || {
                format!("this project already has a group \"{}\"", group.name)
            })
        })
}

pub async fn get(conn: &mut AnyConnection, id: &GroupId) -> Result<Group> {
    let row = Query::new("SELECT doc FROM backup_groups WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("group", id.as_str()))?)
}

pub async fn by_name(conn: &mut AnyConnection, project: &ProjectId, name: &str) -> Result<Group> {
    let select = Query::new("SELECT doc FROM backup_groups WHERE project = $1 AND name = $2")
        .bind(project.as_str())
        .bind(name);
    let row = select.fetch_optional(conn).await?;
    doc::read(&row.ok_or_else(|| Error::not_found("group", name))?)
}

/// Updates the group. Its name cannot change.
pub async fn update(conn: &mut AnyConnection, group: &Group) -> Result<()> {
    let update = Query::new("UPDATE backup_groups SET doc = $2 WHERE id = $1")
        .bind(group.id.as_str())
        .bind(doc::write(group)?);
    let affected_rows = update.execute_counted(conn).await?;
    if affected_rows == 0 { Err(Error::not_found("group", group.id.as_str())) } else { Ok(()) }
}

/// Returns the project's groups, ordered by name.
pub async fn list(conn: &mut AnyConnection, project: &ProjectId) -> Result<Vec<Group>> {
    let sql = "SELECT doc FROM backup_groups WHERE project = $1 ORDER BY name";
    doc::read_all(&Query::new(sql).bind(project.as_str()).fetch_all(conn).await?)
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &GroupId) -> Result<()> {
    Query::new("DELETE FROM backup_groups WHERE id = $1").bind(id.as_str()).execute(conn).await
}

pub async fn insert_backup(conn: &mut AnyConnection, backup: &GroupBackup) -> Result<()> {
    let sql = "INSERT INTO group_backups (id, project, group_id, created_at, doc) \
        VALUES ($1, $2, $3, $4, $5)";
    Query::new(sql)
        .bind(backup.id.as_str())
        .bind(backup.project.as_str())
        .bind(backup.group.as_str())
        .bind(backup.created_at.micros())
        .bind(doc::write(backup)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::AlreadyExists, || {
                format!("a group backup {} already exists", backup.id)
            })
        })
}

pub async fn backup(conn: &mut AnyConnection, id: &GroupBackupId) -> Result<GroupBackup> {
    let row = Query::new("SELECT doc FROM group_backups WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("group backup", id.as_str()))?)
}

pub async fn update_backup(conn: &mut AnyConnection, backup: &GroupBackup) -> Result<()> {
    let update = Query::new("UPDATE group_backups SET doc = $2 WHERE id = $1")
        .bind(backup.id.as_str())
        .bind(doc::write(backup)?);
    let affected_rows = update.execute_counted(conn).await?;
    if affected_rows == 0 {
        Err(Error::not_found("group backup", backup.id.as_str()))
    } else {
        Ok(())
    }
}

/// Deletes the group backups from before `before` whose parts were all deleted.
pub async fn prune_backups(conn: &mut AnyConnection, before: Time) -> Result<()> {
    let select =
        Query::new("SELECT doc FROM group_backups WHERE created_at < $1").bind(before.micros());
    for group_backup in doc::read_all::<GroupBackup>(&select.fetch_all(conn).await?)? {
        let mut has_part = false;
        for part in &group_backup.parts {
            let select =
                Query::new("SELECT id FROM backups WHERE id = $1").bind(part.backup.as_str());
            has_part = has_part || select.fetch_optional(conn).await?.is_some();
        }
        if !has_part {
            Query::new("DELETE FROM group_backups WHERE id = $1")
                .bind(group_backup.id.as_str())
                .execute(conn)
                .await?;
        }
    }
    Ok(())
}

/// Returns a page of the project's group backups, newest first, optionally of one group only.
pub async fn backups(
    conn: &mut AnyConnection,
    project: &ProjectId,
    group: Option<&GroupId>,
    paging: &Paging,
) -> Result<Page<GroupBackup>> {
    let select = Select::new("SELECT doc FROM group_backups")
        .and_if("project = ?", Some(project.to_string()))?
        .and_if("group_id = ?", group.map(ToString::to_string))?
        .after("(created_at, id) < (?, ?)", paging.after(BACKUPS)?)?;
    let items = select.docs(conn, " ORDER BY created_at DESC, id DESC", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, BACKUPS, |b: &GroupBackup| {
        (b.created_at.micros(), b.id.to_string())
    }))
}

impl doc::Document for Group {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

impl doc::Document for GroupBackup {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
