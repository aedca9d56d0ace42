//! `mainstay member …` and `mainstay user …`

use super::values::parse_days;
use clap::{Args, Subcommand, builder::PossibleValuesParser};
use mainstay_model::role::Role;

#[derive(Debug, Args)]
pub struct Member {
    #[command(subcommand)]
    pub verb: MemberVerb,
}

#[derive(Debug, Subcommand)]
pub enum MemberVerb {
    /// List the members of a project and their roles
    #[command(after_help = "Example:\n  mainstay member list --project shop")]
    List,
    /// Create an invitation link for a user; the link is shown only once
    #[command(after_help = "\
With the link, a new user sets a name and a password; an existing user signs in. Anyone who has the link can use
it, so send it only to that user. A new invitation for the same address revokes the previous one.

Example:
  mainstay member invite ada@example.org --role operator")]
    Invite {
        /// E-mail address of the user
        email: String,
        /// Role of the user; each role has all permissions of the roles listed before it
        #[arg(long, value_parser = role_parser())]
        role: String,
        /// Days until the link expires, such as 3 or 2w [default: 7]
        #[arg(long, value_name = "DAYS", allow_negative_numbers = true, value_parser = parse_days)]
        expires: Option<i64>,
    },
    /// List invitations that were not used yet
    #[command(after_help = "Example:\n  mainstay member invitations")]
    Invitations,
    /// Revoke an invitation
    #[command(after_help = "Example:\n  mainstay member withdraw ln_…")]
    Withdraw {
        /// Invitation ID
        invitation: String,
    },
    /// Add an existing user to a project without an invitation (administrators only)
    #[command(after_help = "Example:\n  mainstay member add ada@example.org --role viewer")]
    Add {
        /// User name, e-mail address or ID
        user: String,
        /// Role of the user; each role has all permissions of the roles listed before it
        #[arg(long, value_parser = role_parser())]
        role: String,
    },
    /// Change the role of a member
    #[command(
        after_help = "A lower role revokes the user's tokens and invitations that need a higher one. A project must have at least one owner.\n\nExample:\n  mainstay member role ada@example.org admin"
    )]
    Role {
        /// User name, e-mail address or ID
        user: String,
        /// New role
        #[arg(value_parser = role_parser())]
        role: String,
    },
    /// Remove a member from the project
    #[command(after_help = "\
The tokens and invitations that the user has created for the project are revoked, also those created through a token.
A user who is no longer a member of any project is signed out.

Example:
  mainstay member remove ada@example.org")]
    Remove {
        /// User name, e-mail address or ID
        user: String,
    },
}

#[derive(Debug, Args)]
pub struct User {
    #[command(subcommand)]
    pub verb: UserVerb,
}

#[derive(Debug, Args)]
pub struct UserArgs {
    /// User name, e-mail address or ID
    pub user: String,
}

#[derive(Debug, Subcommand)]
pub enum UserVerb {
    /// List the users of this installation
    #[command(after_help = "Example:\n  mainstay user list")]
    List,
    /// Show a user and the user's roles
    #[command(after_help = "Example:\n  mainstay user show ada@example.org")]
    Show(UserArgs),
    /// Show the current user or API token, and its roles
    #[command(after_help = "Example:\n  mainstay user me")]
    Me,
    /// Grant or revoke administrator rights for the installation
    #[command(
        after_help = "There must be at least one administrator.\n\nExample:\n  mainstay user administrator ada on"
    )]
    Administrator {
        /// User name, e-mail address or ID
        user: String,
        #[arg(value_parser = ["on", "off"])]
        switch: String,
    },
    /// Disable a user: the user is signed out, and the user's tokens and links are revoked
    #[command(after_help = "Example:\n  mainstay user disable ada")]
    Disable(UserArgs),
    /// Enable a disabled user
    #[command(after_help = "Example:\n  mainstay user enable ada")]
    Enable(UserArgs),
    /// Delete a user with all sessions, memberships and tokens
    #[command(after_help = "Example:\n  mainstay user remove ada")]
    Remove(UserArgs),
    /// Create a link to set a new password; the link is shown only once
    #[command(after_help = "\
The old password works until the link is used. Using the link also unlinks a user from single sign-on, and then revokes
the user's tokens.

Example:
  mainstay user reset-password ada")]
    ResetPassword(UserArgs),
    /// Create a new link to set up the first administrator
    #[command(
        after_help = "This only works while there are no users. Earlier links stop working.\n\nExample:\n  mainstay user first-link"
    )]
    FirstLink,
}

pub(super) fn role_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(Role::ALL.map(Role::as_str))
}
