//! An audit entry: who did what, when, from where, with what result.
//!
//! Texts from callers are cut to a maximum length, so that an entry always fits: a request that
//! cannot be recorded must not be carried out.

use crate::{AuditId, ProjectId, Time, cluster::Cluster};
use serde::{Deserialize, Serialize};

/// The maximum number of characters kept of each text field of an audit log entry.
pub const MAX_TEXT: usize = 1_000;
/// The maximum size of an audit log entry's `detail` as JSON, in bytes.
pub const MAX_DETAIL: usize = 16 * 1024;

/// The outcome of an audited request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditResult {
    Done,
    /// Not allowed, or a precondition did not hold: nothing was changed.
    Refused,
    Failed,
}

impl AuditResult {
    pub const ALL: [AuditResult; 3] =
        [AuditResult::Done, AuditResult::Refused, AuditResult::Failed];
    pub fn as_str(self) -> &'static str {
        match self {
            AuditResult::Done => "done",
            AuditResult::Refused => "refused",
            AuditResult::Failed => "failed",
        }
    }
    pub fn parse(s: &str) -> Option<AuditResult> {
        AuditResult::ALL.into_iter().find(|r| r.as_str() == s)
    }
}

/// An entry in the audit log: who did what, when, from where, and with what result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AuditEntry {
    #[schema(value_type = String)]
    pub id: AuditId,
    /// When the request was handled.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Who sent the request: `user:NAME`, `token:NAME`, `anonymous`, or `mainstay` for Mainstay
    /// itself.
    pub actor: String,
    /// The ID of that user or token, as names can change and tokens can share one. Earlier releases
    /// did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor_id: Option<String>,
    /// What was requested, usually the operation ID of the API route, such as `createCluster`.
    pub action: String,
    /// `None` if the action belongs to no project.
    #[schema(value_type = Option<String>)]
    pub project: Option<ProjectId>,
    /// The type of the action's object, such as `cluster` or `backup`. Empty if it has none.
    pub object_kind: String,
    /// The ID of the action's object, if it has one.
    pub object_id: Option<String>,
    /// The name of the action's object, if it has one.
    pub object_name: Option<String>,
    /// Whether the request was carried out, was refused, or failed.
    pub result: AuditResult,
    /// The caller's IP address. `None` for actions of Mainstay itself.
    pub from: Option<String>,
    /// What changed, or why it was refused. Never a secret.
    #[schema(value_type = Object)]
    pub detail: serde_json::Value,
}

impl AuditEntry {
    /// An entry for something that Mainstay itself has done, with no project and no object.
    pub fn new(at: Time, action: &str, detail: serde_json::Value) -> Self {
        AuditEntry {
            id: AuditId::new(),
            at,
            actor: "mainstay".into(),
            actor_id: None,
            action: action.into(),
            project: None,
            object_kind: String::new(),
            object_id: None,
            object_name: None,
            result: AuditResult::Done,
            from: None,
            detail,
        }
    }

    /// Sets the type, ID and name of the action's object.
    pub fn with_object(self, kind: &str, id: &str, name: &str) -> Self {
        AuditEntry {
            object_kind: kind.into(),
            object_id: Some(id.into()),
            object_name: Some(name.into()),
            ..self
        }
    }

    /// Makes the cluster the action's object, and the cluster's project that of the entry.
    pub fn with_cluster(self, cluster: &Cluster) -> Self {
        let entry = AuditEntry { project: Some(cluster.project.clone()), ..self };
        entry.with_object("cluster", cluster.id.as_str(), cluster.name.as_str())
    }

    /// The entry with every text cut to [`MAX_TEXT`] characters and a `detail` beyond
    /// [`MAX_DETAIL`] replaced by its beginning.
    pub fn truncated(mut self) -> Self {
        for text in [&mut self.actor, &mut self.action, &mut self.object_kind] {
            truncate_text(text);
        }
        for text in
            [&mut self.object_id, &mut self.object_name, &mut self.from].into_iter().flatten()
        {
            truncate_text(text);
        }
        let detail = self.detail.to_string();
        if detail.len() > MAX_DETAIL {
            let start: String = detail.chars().take(MAX_TEXT).collect();
            self.detail = serde_json::json!({ "cut": true, "start": start });
        }
        self
    }
}

fn truncate_text(text: &mut String) {
    if let Some((end, _)) = text.char_indices().nth(MAX_TEXT) {
        text.truncate(end);
        text.push('…');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_cut_to_size() {
        let entry = AuditEntry {
            id: AuditId::new(),
            at: Time::default(),
            actor: "é".repeat(5_000),
            actor_id: None,
            action: "cluster.delete".into(),
            project: None,
            object_kind: "cluster".into(),
            object_id: None,
            object_name: Some("x".repeat(MAX_TEXT)),
            result: AuditResult::Refused,
            from: None,
            detail: serde_json::json!({ "a": "y".repeat(100_000) }),
        };
        let cut = entry.truncated();
        assert_eq!(cut.actor.chars().count(), MAX_TEXT + 1);
        assert_eq!(cut.object_name.as_deref().map(str::len), Some(MAX_TEXT));
        assert!(cut.detail.to_string().len() < MAX_DETAIL);
        assert_eq!(cut.clone().truncated(), cut.clone().truncated().truncated());
    }
}
