//! Verbs for terminals.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::NodeId;
use serde::{Deserialize, Serialize};

verbs! {
    /// Opens a console session on the running node, and streams its output: each chunk is one
    /// `ConsoleOutput` as JSON. When the caller stops reading, the session ends, and with it the
    /// running statement and any open transaction.
    OpenConsole {
        /// The node to connect to.
        plan: NodePlan,
        /// The session's ID, which the caller generates and keeps secret.
        console: String,
        /// Whether the user can confirm statements that delete data.
        #[serde(default)]
        asks: bool,
        /// Whether results are wanted in full, not shortened for a screen.
        #[serde(default)]
        full: bool,
    } -> Done where on plan.id;
    /// Queues one line of input. The reply means that it was accepted, not that it has run.
    SendConsoleLine as "TellConsole" { console: String, line: String } -> Done;
    /// Cancels the running statement, in the server too.
    InterruptConsole { console: String } -> Done;
}
