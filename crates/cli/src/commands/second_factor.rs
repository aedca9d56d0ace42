//! `mainstay second-factor …`

use crate::{
    args::sign_in::SecondFactorVerb,
    exit::{Exit, Failure, Outcome},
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

pub(crate) async fn run(s: &Session, verb: SecondFactorVerb) -> Outcome {
    match verb {
        SecondFactorVerb::Show => s.show(&s.get(routes::show_second_factor()).await?)?,
        SecondFactorVerb::Enable => enable(s).await?,
        SecondFactorVerb::Disable => {
            let ask = routes::disable_second_factor(&ask_for_proof(s).await?);
            if s.is_dry_run() {
                s.unchecked(ask, "remove your second factor").await?;
            } else {
                s.get(ask).await?;
                note("the second factor is disabled");
            }
        }
        SecondFactorVerb::Require { switch: None } => {
            s.show(&s.get(routes::show_second_factor_policy()).await?)?
        }
        SecondFactorVerb::Require { switch: Some(switch) } => {
            let required = switch == "on";
            let would = if required {
                "require a second factor, and sign out users without one"
            } else {
                "make the second factor optional"
            };
            if let Some(policy) = s
                .at_once(
                    routes::set_second_factor_policy(&SetSecondFactorPolicy { required }),
                    would,
                )
                .await?
            {
                s.show(&policy)?;
            }
        }
        SecondFactorVerb::Reset(a) => {
            let would =
                format!("remove the second factor of user {}, and sign the user out", a.user);
            if let Some(done) = s.at_once(routes::reset_second_factor(&a.user), &would).await? {
                note(format!(
                    "user {} has no second factor now; {} ended",
                    a.user,
                    pluralize(done.ended, "session")
                ));
            }
        }
    }
    Ok(Exit::Done)
}

async fn enable(s: &Session) -> Outcome<()> {
    let ask = routes::set_up_second_factor(&ask_for_proof(s).await?);
    if s.is_dry_run() {
        return s
            .unchecked(ask, "set up a second factor, and end your other sessions")
            .await
            .map(drop);
    }
    // Without an idempotency key, for which the server would store a fast hash of the password.
    s.show(&s.get(ask).await?)?;
    note(
        "add the secret to your authenticator app, and keep the recovery codes in a safe place; they are shown only once",
    );
    loop {
        let code = read_line("Enter the code of the app to finish:").await?;
        match s.client.send(&routes::confirm_second_factor(&ConfirmSecondFactor { code })).await {
            Err(e) if e.code == ErrorCode::WrongCode => note(e.message),
            answer => {
                note(format!(
                    "the second factor is enabled; {} ended",
                    pluralize(s.heard(answer)?.ended, "other session")
                ));
                return Ok(());
            }
        }
    }
}

/// A dry run asks nothing.
async fn ask_for_proof(s: &Session) -> Outcome<ChangeSecondFactor> {
    let current = s.get(routes::show_second_factor()).await?;
    if s.is_dry_run() {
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

/// While it exists, a terminal does not show what is typed.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> Option<Self> {
        let before = tcgetattr(stdin()).ok()?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(stdin(), OptionalActions::Now, &hidden).ok()?;
        Some(HiddenInput(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

impl Show for SecondFactor {
    fn people(&self) -> String {
        card(&[
            ("enabled", yes_no(self.enabled)),
            ("required", yes_no(self.required && self.has_password)),
            ("recovery codes left", self.recovery_codes_left.to_string()),
        ])
    }
}

impl Show for SecondFactorSetup {
    fn people(&self) -> String {
        card(&[
            ("secret", self.secret.clone()),
            ("address", self.uri.clone()),
            ("recovery codes", self.recovery_codes.join(" ")),
        ])
    }
}

impl Show for SecondFactorPolicy {
    fn people(&self) -> String {
        let without = if self.users_without.is_empty() {
            "none".into()
        } else {
            self.users_without.join(", ")
        };
        card(&[("required", yes_no(self.required)), ("users without a second factor", without)])
    }
}
