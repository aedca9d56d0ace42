//! The rows of the table of routes with which people sign in and manage accounts.
//!
//! `table.rs` explains the syntax of a row. `discreet` keeps a request's body out of the audit log,
//! `silent` keeps the whole request out of it, and `dry` accepts `?dry_run=true`.

/// Calls a macro with these rows, followed by the others.
#[macro_export]
macro_rules! with_sign_in_routes { ($callback:ident; $($others:tt)*) => { $callback! {
    "session" {
        sign_in() with SignIn -> reply<Me>: Post "/session", "Sign in", OPEN discreet => routes::session;
        sign_out() -> no_content: Delete "/session", "Sign out", KNOWN => routes::session;
        look_at_link() with LookAtLink -> reply<LinkShown>: Post "/welcome/look",
            "Show the purpose of an invitation, setup or password link", OPEN discreet silent => routes::session;
        accept_link() with AcceptLink -> created<Me>: Post "/welcome",
            "Accept an invitation, setup or password link", OPEN discreet => routes::session;
    }
    "me" {
        show_me() -> reply<Me>: Get "/me", "Show the current user", KNOWN for_copies => people::profile;
        patch_me() with PatchMe -> reply<Me>: Patch "/me", "Change the current user's profile", KNOWN => routes::me;
        change_password() with ChangePassword -> reply<SessionsEnded>: Post "/me/password",
            "Change the current user's password", KNOWN discreet => routes::me;
        list_sessions() -> list<Session>: Get "/me/sessions", "List the current user's sessions", KNOWN => people::sessions;
        end_other_sessions() -> reply<SessionsEnded>: Delete "/me/sessions",
            "End all other sessions of the current user", KNOWN => people::sessions;
        end_session(id) -> no_content: Delete "/me/sessions/{id}", "End a session of the current user", KNOWN => people::sessions;
    }
    "second-factor" {
        show_second_factor() -> reply<SecondFactor>: Get "/me/second-factor", "Show the current user's second factor", KNOWN => people::second_factors;
        set_up_second_factor() with ChangeSecondFactor -> created<SecondFactorSetup>: Post "/me/second-factor",
            "Set up or replace the current user's second factor", KNOWN discreet => routes::second_factor;
        confirm_second_factor() with ConfirmSecondFactor -> reply<SessionsEnded>: Post "/me/second-factor/confirm",
            "Confirm a new second factor, and end the other sessions", KNOWN discreet => routes::second_factor;
        disable_second_factor() with ChangeSecondFactor -> no_content: Delete "/me/second-factor",
            "Disable the current user's second factor", KNOWN discreet => routes::second_factor;
        set_up_required_second_factor() with SetUpAtSignIn -> created<SecondFactorSetup>: Post "/session/second-factor",
            "Set up a required second factor before signing in", OPEN discreet => routes::second_factor;
        reset_second_factor(id) -> reply<SessionsEnded>: Delete "/users/{id}/second-factor",
            "Remove a user's second factor, and end the user's sessions", ADMINISTRATOR dry => people::second_factors;
        show_second_factor_policy() -> reply<SecondFactorPolicy>: Get "/second-factor-policy",
            "Show whether a second factor is required", ADMINISTRATOR => people::second_factors;
        set_second_factor_policy() with SetSecondFactorPolicy -> reply<SecondFactorPolicy>: Put "/second-factor-policy",
            "Require a second factor, or make it optional", ADMINISTRATOR dry => people::second_factors;
    }
    "cli-logins" {
        start_cli_login() with StartCliLogin -> created<CliLoginStarted>: Post "/cli-logins", "Start a login", OPEN discreet => routes::cli_logins;
        poll_cli_login() with PollCliLogin -> reply<CliLoginState>: Post "/cli-logins/poll", "Poll a login", OPEN discreet silent => people::cli_logins;
        show_cli_login() with CliLoginCode -> reply<CliLogin>: Post "/cli-logins/look", "Show a login", KNOWN discreet silent => routes::cli_logins;
        approve_cli_login() with CliLoginCode -> no_content: Post "/cli-logins/approve", "Approve a login", KNOWN discreet => routes::cli_logins;
        deny_cli_login() with CliLoginCode -> no_content: Post "/cli-logins/deny", "Deny a login", KNOWN discreet => routes::cli_logins;
    }
    "sso" {
        show_sso() -> reply<Sso>: Get "/sso", "Show the settings of single sign-on", ADMINISTRATOR => people::sso_settings;
        set_sso() with SetSso -> reply<Sso>: Patch "/sso", "Set up or change the identity provider", ADMINISTRATOR dry => people::sso_settings;
        remove_sso() with Confirm -> no_content: Delete "/sso", "Remove single sign-on", ADMINISTRATOR dry => people::sso_settings;
        require_sso() with RequireSso -> reply<Sso>: Put "/sso/required", "Refuse or accept passwords", ADMINISTRATOR dry => people::sso_settings;
        map_sso_group() with MapGroup -> reply<Sso>: Put "/sso/mappings", "Map a group to a role", ADMINISTRATOR dry => people::sso_settings;
        unmap_sso_group() with MapGroup -> reply<Sso>: Delete "/sso/mappings", "Remove a group's mapping", ADMINISTRATOR dry => people::sso_settings;
        list_sso_accounts() -> list<SsoAccount>: Get "/sso/accounts", "List linked users", ADMINISTRATOR => people::sso_accounts;
        start_sso_test() -> created<SsoTest>: Post "/sso/tests", "Start a test of single sign-on", ADMINISTRATOR dry => people::sso_trial;
        show_sso_test(id) -> reply<SsoTest>: Get "/sso/tests/{id}", "Show a test of single sign-on", ADMINISTRATOR => people::sso_trial;
    }
    "sso" {
        show_sso_offer() -> reply<SsoOffer>: Post "/session/sso/look", "Show whether there is single sign-on", OPEN silent => people::sso_settings;
        start_sso_sign_in() with StartSso -> reply<SsoRedirect>: Post "/session/sso/start", "Start single sign-on", OPEN discreet => routes::sso_session;
        sign_in_with_sso() with FinishSso -> reply<SsoRedirect>: Post "/session/sso", "Finish single sign-on", OPEN discreet => routes::sso_session;
        finish_sso_test() with FinishSso -> no_content: Post "/session/sso/test", "Finish a test of single sign-on", OPEN discreet => routes::sso_session;
        show_sso_link() -> reply<SsoLink>: Get "/me/sso", "Show whether the current user is linked", KNOWN => people::sso_accounts;
        start_sso_link() with LinkSso -> reply<SsoRedirect>: Post "/me/sso", "Start to link the current user", KNOWN discreet => routes::sso_session;
    }
    "users" {
        list_users() -> list<User>: Get "/users", "List users", ADMINISTRATOR => people::users;
        show_user(id) -> reply<User>: Get "/users/{id}", "Show a user", ADMINISTRATOR => people::users;
        patch_user(id) with PatchUser -> reply<User>: Patch "/users/{id}",
            "Disable a user or change administrator rights", ADMINISTRATOR dry => people::users;
        delete_user(id) with Confirm -> no_content: Delete "/users/{id}", "Delete a user", ADMINISTRATOR dry => people::users;
        create_password_link(id) -> created<LinkMade>: Post "/users/{id}/password-link",
            "Create a link to set a new password", ADMINISTRATOR dry => people::links;
        create_first_link() -> created<LinkMade>: Post "/users/first-link",
            "Create a link for the first administrator", ADMINISTRATOR dry => people::links;
    }
    $($others)*
}}}
