//! The rows of projects, which own clusters, storages and notification channels.

use crate::{doc, error::map_unique_violation, query::Query};
use mainstay_model::{
    Error, ErrorCode, Name, Project, ProjectId, Result, Time, project::DEFAULT_NAME,
};
use sqlx::AnyConnection;

pub async fn insert(conn: &mut AnyConnection, project: &Project) -> Result<()> {
    Query::new("INSERT INTO projects (id, name, doc) VALUES ($1, $2, $3)")
        .bind(project.id.as_str())
        .bind(project.name.as_str())
        .bind(doc::write(project)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::NameTaken, || {
                format!("a project \"{}\" already exists", project.name)
            })
        })
}

pub async fn get(conn: &mut AnyConnection, id: &ProjectId) -> Result<Project> {
    let row = Query::new("SELECT doc FROM projects WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("project", id.as_str()))?)
}

pub async fn by_name(conn: &mut AnyConnection, name: &str) -> Result<Project> {
    let row = Query::new("SELECT doc FROM projects WHERE name = $1")
        .bind(name)
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("project", name))?)
}

/// Lists all projects except [`ProjectId::SYSTEM`], oldest first.
pub async fn list(conn: &mut AnyConnection) -> Result<Vec<Project>> {
    let rows = Query::new("SELECT doc FROM projects ORDER BY id").fetch_all(conn).await?;
    let mut projects: Vec<Project> = doc::read_all(&rows)?;
    projects.retain(|project| project.id != ProjectId::SYSTEM);
    Ok(projects)
}

/// Returns the project that is used if none is named, and creates it if it is missing.
pub async fn ensure_default(conn: &mut AnyConnection, now: Time) -> Result<Project> {
    match by_name(conn, DEFAULT_NAME).await {
        Err(e) if e.kind == mainstay_model::ErrorKind::NotFound => {
            let project =
                Project { id: ProjectId::new(), name: Name::parse(DEFAULT_NAME)?, created_at: now };
            insert(conn, &project).await?;
            Ok(project)
        }
        result => result,
    }
}

impl doc::Document for Project {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
