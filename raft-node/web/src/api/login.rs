//! Calls that set or delete the login cookie. Its value never appears in a body, where a script could read it.

use farm_proto::v1;

use super::output::Json;
use super::route::Call;
use crate::client::rpc;
use crate::cookie;
use crate::problem::Result;

pub(super) async fn log_in(call: Call, request: v1::LoginRequest) -> Result<Json<v1::Identity>> {
    rpc!(call.client, login, request).map(logged_in)
}

pub(super) async fn renew(call: Call, request: v1::LoginRenewRequest) -> Result<Json<v1::Identity>> {
    rpc!(call.client, login_renew, request).map(logged_in)
}

pub(super) async fn change_password(
    call: Call,
    request: v1::PasswordChangeRequest,
) -> Result<Json<v1::Identity>> {
    rpc!(call.client, password_change, request).map(logged_in)
}

pub(super) async fn choose_password(
    call: Call,
    request: v1::PasswordChooseRequest,
) -> Result<Json<v1::Identity>> {
    rpc!(call.client, password_choose, request).map(logged_in)
}

pub(super) async fn first_user(call: Call, request: v1::FirstUserRequest) -> Result<Json<v1::Identity>> {
    rpc!(call.client, first_user, request).map(logged_in)
}

/// Deletes the cookie even if the farm cannot record the logout.
pub(super) async fn log_out(call: Call, request: v1::LogoutRequest) -> Result<Json<v1::Done>> {
    match rpc!(call.client, logout, request) {
        Ok(body) => Ok(Json { body, headers: cookie::clear() }),
        Err(mut problem) => {
            problem.details.headers.extend(cookie::clear());
            Err(problem)
        }
    }
}

fn logged_in(login: v1::LoginResponse) -> Json<v1::Identity> {
    Json { headers: cookie::set(&login), body: login.identity.unwrap_or_default() }
}
