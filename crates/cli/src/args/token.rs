//! `mainstay token …`

use super::people::role_parser;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Token {
    #[command(subcommand)]
    pub verb: TokenVerb,
}

/// Parses `never`, a number of days, or a duration of whole days such as `12w`.
fn parse_lifetime(text: &str) -> std::result::Result<Lifetime, &'static str> {
    const DAY_MS: u64 = 86_400_000;
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(None);
    }
    let with_unit = mainstay_model::amount::parse_duration(text)
        .filter(|ms| ms.is_multiple_of(DAY_MS))
        .map(|ms| (ms / DAY_MS) as i64);
    text.trim()
        .parse()
        .ok()
        .or(with_unit)
        .map(Some)
        .ok_or("give a whole number of days, such as 90, 90d or 12w")
}

/// A token's lifetime in days, or `None` if it never expires. This is an alias because clap lets an
/// option whose field is spelled `Option<Option<…>>` be given without a value.
pub type Lifetime = Option<i64>;

#[derive(Debug, Subcommand)]
pub enum TokenVerb {
    /// Create an API token; it is shown only once
    #[command(after_help = "\
Examples:
  mainstay token create nightly --role operator --expires 90d
  mainstay token create ci --copies-of shop --run mask.sql --plan small")]
    Create {
        /// Name: 2 to 40 lower-case letters, digits and dashes
        name: String,
        /// Role of the token; each role has all permissions of the roles listed before it
        #[arg(long, value_parser = role_parser(), required_unless_present = "copies_of")]
        role: Option<String>,
        /// Days until the token expires, such as 90, 90d or 12w [default: never]
        #[arg(long, value_name = "DAYS", allow_negative_numbers = true, value_parser = parse_lifetime)]
        expires: Option<Lifetime>,
        #[command(flatten)]
        limits: Box<super::copy::TokenLimits>,
    },
    /// List API tokens, without their secrets; administrators see those of all projects, unless
    /// they give --project
    #[command(after_help = "Example:\n  mainstay token list")]
    List,
    /// Revoke an API token immediately
    #[command(after_help = "Example:\n  mainstay token revoke tk_…")]
    Revoke {
        /// Token ID, or a name that only one token has
        id: String,
    },
}
