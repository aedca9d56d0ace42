//! `mainstay second-factor …`

use crate::{
    args::sign_in::SecondFactorVerb,
    exit::{Failure, Outcome},
    output::{Show, card, note, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ChangeSecondFactor, ConfirmSecondFactor, SecondFactor, SecondFactorPolicy, SecondFactorSetup,
    SetSecondFactorPolicy, routes,
};
use mainstay_model::{Error, ErrorCode, text::pluralize};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::stdin;

pub(crate) async fn run(session: &Session, verb: SecondFactorVerb) -> Outcome<()> {
    match verb {
        SecondFactorVerb::Show => session.get_and_show(routes::show_second_factor()).await,
        SecondFactorVerb::Enable => enable(session).await,
        SecondFactorVerb::Disable => {
            let request = routes::disable_second_factor(&ask_for_proof(session).await?);
            session.describe_if_dry_run("remove your second factor")?;
            // As in `enable`, `get` keeps a hash of the password from being stored.
            session.get(request).await?;
            note("the second factor is disabled");
            Ok(())
        }
        SecondFactorVerb::Require { switch: None } => {
            session.get_and_show(routes::show_second_factor_policy()).await
        }
        SecondFactorVerb::Require { switch: Some(switch) } => {
            let required = switch == "on";
            let action = if required {
                "require a second factor, and sign out users without one"
            } else {
                "make the second factor optional"
            };
            let request = routes::set_second_factor_policy(&SetSecondFactorPolicy { required });
            session.send_and_show(request, action).await
        }
        SecondFactorVerb::Reset(args) => {
            let action =
                format!("remove the second factor of user {}, and sign the user out", args.user);
            let result =
                session.send_or_plan(routes::reset_second_factor(&args.user), &action).await?;
            note(format!(
                "user {} has no second factor now; {} ended",
                args.user,
                pluralize(result.ended, "session")
            ));
            Ok(())
        }
    }
}

/// Shows a new secret and recovery codes, and then asks for codes until the server accepts one.
async fn enable(session: &Session) -> Outcome<()> {
    let request = routes::set_up_second_factor(&ask_for_proof(session).await?);
    session.describe_if_dry_run("set up a second factor, and end your other sessions")?;
    // `get` sends no idempotency key, for which the server would store a fast hash of the password.
    session.get_and_show(request).await?;
    note(
        "add the secret to your authenticator app, and keep the recovery codes in a safe place; they are shown only once",
    );
    loop {
        let code = read_line("Enter the code of the app to finish:").await?;
        match session
            .client
            .send(&routes::confirm_second_factor(&ConfirmSecondFactor { code }))
            .await
        {
            Err(e) if e.code == ErrorCode::WrongCode => note(e.message),
            reply => {
                note(format!(
                    "the second factor is enabled; {} ended",
                    pluralize(session.check_reply(reply)?.ended, "other session")
                ));
                return Ok(());
            }
        }
    }
}

/// Asks for the password, and for a code if a second factor is enabled. A dry run asks nothing.
async fn ask_for_proof(session: &Session) -> Outcome<ChangeSecondFactor> {
    let current = session.get(routes::show_second_factor()).await?;
    if session.is_dry_run() {
        return Ok(ChangeSecondFactor::default());
    }
    let _hidden = HiddenInput::begin();
    let password = read_line("Enter your password:").await?;
    let code = if current.enabled {
        Some(read_line("Enter a code of your current app, or a recovery code:").await?)
    } else {
        None
    };
    Ok(ChangeSecondFactor { password, code })
}

async fn read_line(prompt: &str) -> Outcome<String> {
    note(prompt);
    let line =
        tokio::task::spawn_blocking(|| stdin().lines().next()).await.map_err(Error::internal)?;
    let line = line.ok_or_else(|| {
        Failure::usage("standard input has ended; the second factor was not changed")
    })?;
    line.map_err(|e| Failure::usage(format!("the answer could not be read: {e}")))
}

/// Turns the terminal's echo off until it is dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> Option<Self> {
        let saved = tcgetattr(stdin()).ok()?;
        let mut hidden = saved.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(stdin(), OptionalActions::Now, &hidden).ok()?;
        Some(HiddenInput(saved))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

impl Show for SecondFactor {
    fn to_text(&self) -> String {
        card(&[
            ("enabled", yes_no(self.enabled)),
            ("required", yes_no(self.required && self.has_password)),
            ("recovery codes left", self.recovery_codes_left.to_string()),
        ])
    }
}

impl Show for SecondFactorSetup {
    fn to_text(&self) -> String {
        card(&[
            ("secret", self.secret.clone()),
            ("address", self.uri.clone()),
            ("recovery codes", self.recovery_codes.join(" ")),
        ])
    }
}

impl Show for SecondFactorPolicy {
    fn to_text(&self) -> String {
        let without = if self.users_without.is_empty() {
            "none".into()
        } else {
            self.users_without.join(", ")
        };
        card(&[("required", yes_no(self.required)), ("users without a second factor", without)])
    }
}
