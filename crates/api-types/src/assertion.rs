//! Assertions: queries that restore tests run on the restored data.

use mainstay_model::backup::Check;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A query that every restore test of the cluster runs on the restored data, and the expected
/// result. The query runs as the cluster's database user.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Assertion {
    /// Name of the assertion, unique in the cluster.
    pub name: String,
    /// One read-only query or command. The field `form` of the assertion list describes what the
    /// engine accepts. Roles below `admin` get a placeholder for it and for `expect`.
    pub query: String,
    /// Expected result: `equals TEXT`, `at least NUMBER`, `at most NUMBER`,
    /// `matches REGULAR EXPRESSION` or `not empty`.
    pub expect: String,
}

/// Assertions of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Assertions {
    /// Name of the cluster.
    pub cluster: String,
    /// Which queries this engine accepts in an assertion, in one sentence.
    pub form: String,
    /// Assertions in the order in which they run.
    pub assertions: Vec<Assertion>,
}

/// All assertions of the cluster. They replace the existing assertions.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAssertions {
    /// New list of assertions, at most 50. An empty list removes all assertions.
    pub assertions: Vec<Assertion>,
}

/// Assertions to run once on the live data.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TryAssertions {
    /// Assertions to run. Default: the saved assertions of the cluster.
    #[serde(default)]
    pub assertions: Option<Vec<Assertion>>,
}

/// Results of running assertions on the live data.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TriedAssertions {
    /// Name of the cluster.
    pub cluster: String,
    /// Whether all assertions passed.
    pub ok: bool,
    /// One result for each assertion, in the same order.
    pub checks: Vec<Check>,
}
