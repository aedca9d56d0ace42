//! Changes to a second factor that check a password or a code.

use crate::{
    attempts::{limit_anonymous, limit_signed_in},
    handler::Http,
    routes::session::audited_user,
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::second_factors;
use mainstay_model::Result;

pub(crate) async fn set_up_second_factor(
    http: Http,
    request: dto::ChangeSecondFactor,
) -> Result<dto::SecondFactorSetup> {
    let person = http.visitor.audited_person()?;
    limit_signed_in(&http, second_factors::set_up(&http.shared.app, &person.user, &request)).await
}

/// Sets up a required second factor for a user who cannot sign in without one.
pub(crate) async fn set_up_required_second_factor(
    http: Http,
    request: dto::SetUpAtSignIn,
) -> Result<dto::SecondFactorSetup> {
    let named = audited_user(&http.visitor, &request.user).await;
    let attempt = second_factors::set_up_at_sign_in(&http.shared.app, &request);
    let setup = limit_anonymous(&http, &request.user, attempt).await?;
    if let Some(user) = &named {
        http.visitor.identify_as(user);
    }
    Ok(setup)
}

pub(crate) async fn confirm_second_factor(
    http: Http,
    request: dto::ConfirmSecondFactor,
) -> Result<dto::SessionsEnded> {
    let person = http.visitor.audited_person()?;
    limit_signed_in(&http, second_factors::confirm(&http.shared.app, person, &request.code)).await
}

pub(crate) async fn disable_second_factor(
    http: Http,
    request: dto::ChangeSecondFactor,
) -> Result<()> {
    let user = http.visitor.audited_person()?.user_id();
    limit_signed_in(&http, second_factors::disable(&http.shared.app, user, &request)).await
}
