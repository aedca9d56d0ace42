//! Tables of parameters.

use mainstay_model::engine::{Parameter, ParameterKind};

/// Name, kind, default, whether it needs a restart, and description.
pub struct Row(pub &'static str, pub ParameterKind, pub &'static str, pub bool, pub &'static str);

impl From<Row> for Parameter {
    fn from(Row(name, kind, default, needs_restart, description): Row) -> Parameter {
        Parameter {
            name: name.into(),
            kind,
            default: default.into(),
            needs_restart,
            description: description.into(),
        }
    }
}
