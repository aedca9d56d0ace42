//! `mainstay sso …`

use super::people::role_parser;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Sso {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Set up or change the OpenID Connect provider; its configuration is read first
    #[command(after_help = "\
At the provider, create a confidential client with the redirect URI that `mainstay sso show` prints.
Another issuer or client ID signs out all linked users.

Example:
  mainstay sso set --issuer https://login.example.com/realms/staff --client-id mainstay --client-secret-file secret.txt")]
    Set(ProviderOptions),
    /// Show the provider, the redirect URI and the mappings of groups
    #[command(after_help = "Example:\n  mainstay sso show")]
    Show,
    /// Give the members of a group a role in the project, or make them administrators
    #[command(
        after_help = "Examples:\n  mainstay sso map dba --role admin --project shop\n  mainstay sso map platform --administrator"
    )]
    Map {
        /// Name of the group, as the provider sends it; dba also matches the path /dba
        group: String,
        /// Role in the project; each role has all permissions of the roles listed before it
        #[arg(long, value_parser = role_parser(), required_unless_present = "administrator")]
        role: Option<String>,
        /// Make the members administrators of the whole installation
        #[arg(long, conflicts_with = "role")]
        administrator: bool,
    },
    /// Remove the role of a group in the project, or its administrator rights
    #[command(after_help = "Example:\n  mainstay sso unmap dba --project shop")]
    Unmap {
        /// Name of the group
        group: String,
        /// Remove the mapping to administrator
        #[arg(long)]
        administrator: bool,
    },
    /// Try a sign-in, and show the claims, the roles that follow, and how soon a withdrawal takes
    /// effect
    #[command(after_help = "\
Prints a link and waits up to 10 minutes until somebody signs in with it, in any browser. This creates no user and no session.
The exit code is 1 if the sign-in fails or shows a problem.

Example:
  mainstay sso test")]
    Test,
    /// List the users who are linked to the provider, with their groups
    #[command(after_help = "Example:\n  mainstay sso accounts")]
    Accounts,
    /// Refuse passwords, or accept them again
    #[command(after_help = "\
An administrator must have signed in with single sign-on first. Users who are not linked to the provider are signed out.
API tokens and the links of `mainstay user reset-password` keep working.

Example:
  mainstay sso require on")]
    Require {
        /// Whether single sign-on is required
        #[arg(value_parser = ["on", "off"])]
        switch: String,
    },
    /// Remove the provider and the mappings; linked users are signed out
    #[command(
        after_help = "Linked users have no password; `mainstay user reset-password` gives them one.\n\nExample:\n  mainstay sso remove"
    )]
    Remove,
}

#[derive(Debug, Args)]
pub struct ProviderOptions {
    /// Issuer URL, exactly as the provider names it
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// ID of Mainstay's client at the provider
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// File with the client secret, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// Name on the sign-in button [default: SSO]
    #[arg(long)]
    pub name: Option<String>,
    /// Claim that lists a person's groups, or a path such as realm_access.roles [default: groups]
    #[arg(long, value_name = "CLAIM")]
    pub groups_claim: Option<String>,
    /// Scopes to request besides openid [default: profile and email, and groups and offline_access
    /// if the provider offers them]
    #[arg(long, value_name = "SCOPES")]
    pub scopes: Vec<String>,
    /// PEM file with CA certificates to trust for the provider; an empty file removes them
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}
