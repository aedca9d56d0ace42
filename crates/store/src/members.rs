//! Project memberships: the role of each user in each project.

use crate::{doc, error::error, query::Query};
use mainstay_model::{Error, ProjectId, Result, Role, Time, UserId, user::User};
use sqlx::{AnyConnection, Row};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub user: User,
    pub role: Role,
    pub added_at: Time,
}

/// Sets the user's role in the project, replacing any previous one.
pub async fn put(
    conn: &mut AnyConnection,
    project: &ProjectId,
    user: &UserId,
    role: Role,
    now: Time,
) -> Result<()> {
    let sql = "INSERT INTO members (project, user_id, role, added_at) VALUES ($1, $2, $3, $4) \
               ON CONFLICT (project, user_id) DO UPDATE SET role = excluded.role";
    let put = Query::new(sql)
        .bind(project.as_str())
        .bind(user.as_str())
        .bind(role.as_str())
        .bind(now.micros());
    put.execute(conn).await
}

pub async fn remove(conn: &mut AnyConnection, project: &ProjectId, user: &UserId) -> Result<()> {
    let sql = "DELETE FROM members WHERE project = $1 AND user_id = $2";
    Query::new(sql).bind(project.as_str()).bind(user.as_str()).execute(conn).await
}

fn role(text: &str) -> Result<Role> {
    Role::parse(text).ok_or_else(|| {
        Error::integrity("the role of a member in Mainstay's database is not readable")
    })
}

/// Returns the project's members, oldest first.
pub async fn of_project(conn: &mut AnyConnection, project: &ProjectId) -> Result<Vec<Member>> {
    let sql = "SELECT u.doc, m.role, m.added_at FROM members m JOIN users u ON u.id = m.user_id \
               WHERE m.project = $1 ORDER BY m.added_at, u.id";
    let rows = Query::new(sql).bind(project.as_str()).fetch_all(conn).await?;
    let read = |row: &sqlx::any::AnyRow| {
        Ok(Member {
            user: doc::read(row)?,
            role: role(row.try_get(1).map_err(error)?)?,
            added_at: Time::from_micros(row.try_get(2).map_err(error)?),
        })
    };
    rows.iter().map(read).collect()
}

/// A user's roles by project.
pub async fn of_user(conn: &mut AnyConnection, user: &UserId) -> Result<Vec<(ProjectId, Role)>> {
    let sql = "SELECT project, role FROM members WHERE user_id = $1 ORDER BY project";
    let rows = Query::new(sql).bind(user.as_str()).fetch_all(conn).await?;
    let read = |row: &sqlx::any::AnyRow| {
        let project = ProjectId::parse(row.try_get(0).map_err(error)?);
        let project = project.ok_or_else(|| {
            Error::integrity("a membership in Mainstay's database is not readable")
        })?;
        Ok((project, role(row.try_get(1).map_err(error)?)?))
    };
    rows.iter().map(read).collect()
}
