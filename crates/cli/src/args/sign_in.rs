//! `mainstay login` and `mainstay second-factor …`

use super::people::UserArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Login {
    /// Only print the address; do not open a browser
    #[arg(long)]
    pub no_browser: bool,
}

#[derive(Debug, Args)]
pub struct SecondFactor {
    #[command(subcommand)]
    pub verb: SecondFactorVerb,
}

#[derive(Debug, Subcommand)]
pub enum SecondFactorVerb {
    /// Show your second factor
    #[command(
        after_help = "This needs `mainstay login`.\n\nExample:\n  mainstay second-factor show"
    )]
    Show,
    /// Set up or replace your authenticator app and recovery codes
    #[command(after_help = "\
This needs `mainstay login`. It asks for your password and for codes, one line each on standard input. Your other
sessions end.

Example:
  mainstay second-factor enable")]
    Enable,
    /// Remove your second factor
    #[command(after_help = "\
This needs `mainstay login`. It asks for your password and a code, one line each on standard input.

Example:
  mainstay second-factor disable")]
    Disable,
    /// Require a second factor for every sign-in with a password, or show the policy
    /// (administrators only)
    #[command(after_help = "\
Users with a password and no second factor are signed out, and must set one up when they sign in again. API tokens
keep working.

Example:
  mainstay second-factor require on")]
    Require {
        /// New policy [default: show it]
        #[arg(value_parser = ["on", "off"])]
        switch: Option<String>,
    },
    /// Remove the second factor of a user who has lost it, and sign the user out (administrators
    /// only)
    #[command(after_help = "Example:\n  mainstay second-factor reset ada")]
    Reset(UserArgs),
}
