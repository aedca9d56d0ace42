//! A project contains clusters and storages. Every other object belongs to exactly one project.

use crate::{Name, ProjectId, Time};
use serde::{Deserialize, Serialize};

/// The name of the project that exists from the start, and is used if none is named.
pub const DEFAULT_NAME: &str = "default";

/// A project: the owner of clusters and backup storages, with its own members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Project {
    #[schema(value_type = String)]
    pub id: ProjectId,
    #[schema(value_type = String)]
    pub name: Name,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}
