//! Verbs for terminals.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::NodeId;
use serde::{Deserialize, Serialize};

verbs! {
    /// A console on the running node, for as long as somebody reads: each chunk is one [`ConsoleSaid`] as
    /// JSON. `console` is drawn by the caller and known to nobody else. Whoever stops reading ends it, and
    /// with it what runs in it and its open transaction.
    ///
    /// [`ConsoleSaid`]: mainstay_model::console::ConsoleSaid
    OpenConsole {
        plan: NodePlan,
        console: String,
        /// Whether the user can confirm statements that delete data.
        #[serde(default)]
        asks: bool,
        /// Whether results are wanted in full, not shortened for a screen.
        #[serde(default)]
        full: bool,
    } -> Done where on plan.id;
    /// One more line. Taken when it is replied to, not yet done.
    TellConsole { console: String, line: String } -> Done;
    /// Ends the statement that runs, in the engine too.
    InterruptConsole { console: String } -> Done;
}
