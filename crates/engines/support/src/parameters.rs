//! A compact notation for an engine's table of parameters.

use mainstay_model::engine::{Parameter, ParameterKind};

/// A parameter's name, kind and default, whether it needs a restart, and its description.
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
