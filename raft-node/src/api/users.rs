//! Calls that manage users and API tokens, open and close the farm, and show its authority.

use std::time::Duration;

use farm_auth::access::{password_link, token};
use farm_consensus::servers_only;
use farm_core::access::{AccessChange, ApiToken, User, UserRole};
use farm_core::command::Body;
use farm_core::time::{Span, UnixTime};
use farm_core::{Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use farm_wire::Wire;
use tonic::Status;

use super::changes::propose;
use super::passwords::Passwords;
use super::refuse::{invalid, refused};
use super::{Api, dry_run, login};
use crate::handles::Handles;

/// How long a token is valid if the request does not say.
const TOKEN_VALID_FOR: Span = Span::seconds(90 * 24 * 3600);
/// How long to wait for the first authority, because scripts ask for it right after `cluster init`.
const AUTHORITY_TIMEOUT: Duration = Duration::from_secs(5);

/// The stored form of a name. Phones capitalize the first letter, and add a space.
pub(super) fn normalized(name: &str) -> String {
    name.trim().to_ascii_lowercase()
}

pub(super) async fn change(handles: &Handles, change: AccessChange) -> Result<v1::Done, Status> {
    // The core refuses this, too, but the command must not travel unencrypted, or reach a leader that cannot read it.
    handles.cluster.snapshot().state.ensure_secured().map_err(|p| refused(&p))?;
    propose(handles, Body::Access(change)).await
}

fn parse_role(role: i32) -> Result<UserRole, Status> {
    let fact = fact!("unknown_role", "the role must be monitor, control or admin");
    UserRole::from_wire(role).map_err(|_| invalid("bad_request", fact, "farmctl user add --help"))
}

pub(super) fn list(handles: &Handles) -> v1::UserListResponse {
    let users = &handles.cluster.snapshot().state.access.users;
    let users = users.iter().map(|(name, user)| v1::User { name: name.clone(), role: user.role.to_wire() });
    v1::UserListResponse { users: users.collect() }
}

pub(super) async fn add(
    handles: &Handles,
    passwords: &Passwords,
    request: v1::UserAddRequest,
) -> Result<v1::Done, Status> {
    let (name, role) = (normalized(&request.name), parse_role(request.role)?);
    let password = passwords.seal(&handles.cluster, &name, request.password).await?;
    change(handles, AccessChange::AddUser(name, User::new(role, password))).await
}

pub(super) async fn set(
    handles: &Handles,
    passwords: &Passwords,
    request: v1::UserSetRequest,
) -> Result<v1::Done, Status> {
    let name = normalized(&request.name);
    let role = (request.role != 0).then(|| parse_role(request.role)).transpose()?;
    let password = match (request.password, role) {
        (Some(password), _) => Some(passwords.seal(&handles.cluster, &name, password).await?),
        (None, Some(_)) => None,
        (None, None) => {
            return Err(invalid(
                "bad_request",
                fact!("user_change_empty", "give a new role or a new password"),
                "farmctl user --help",
            ));
        }
    };
    change(handles, AccessChange::SetUser { name, role, password }).await
}

pub(super) async fn put(
    handles: &Handles,
    passwords: &Passwords,
    request: v1::UserPutRequest,
) -> Result<v1::UserPutResponse, Status> {
    let (name, role, cluster) = (normalized(&request.name), parse_role(request.role)?, &handles.cluster);
    let known = cluster.snapshot().state.access.users.get(&name).cloned();
    let wanted = match known {
        None => {
            let password = passwords.seal(cluster, &name, request.password).await?;
            AccessChange::AddUser(name, User::new(role, password))
        }
        Some(user) => {
            let is_kept = request.keep_password
                || passwords.matches(cluster, &name, user.password.clone(), request.password.clone()).await?;
            if is_kept && user.role == role {
                return Ok(v1::UserPutResponse { changed: false });
            }
            let password =
                if is_kept { None } else { Some(passwords.seal(cluster, &name, request.password).await?) };
            AccessChange::SetUser { name, role: Some(role), password }
        }
    };
    dry_run::scope(request.dry_run, change(handles, wanted)).await?;
    Ok(v1::UserPutResponse { changed: true })
}

pub(super) async fn password_link(
    api: &Api,
    request: v1::PasswordLinkRequest,
) -> Result<v1::PasswordLinkResponse, Status> {
    let (handles, name) = (api.handles()?, normalized(&request.name));
    if request.role != 0 {
        // A random password that is never shown, so that only the link lets the user in.
        let (password, _) = token::generate().map_err(|p| refused(&p))?;
        add(
            &handles,
            &api.passwords,
            v1::UserAddRequest { name: name.clone(), role: request.role, password },
        )
        .await?;
    }
    let user = handles.cluster.snapshot().state.access.users.get(&name).cloned().ok_or_else(|| {
        let fact = fact!("unknown_user", "there is no user {name}", name = format!("{name:?}"));
        refused(&Problem::new("unknown_user", fact, "farmctl user link NAME --role ROLE"))
    })?;
    let expires_ms = now_ms() + password_link::VALID_FOR.as_millis();
    let code = password_link::code(&handles.cluster.vault(), &name, &user.password, UnixTime(expires_ms));
    let code = code.ok_or_else(|| refused(&servers_only()))?;
    Ok(v1::PasswordLinkResponse {
        link: login::link(api, &handles, "password", &code),
        name,
        code,
        expires_ms,
    })
}

pub(super) async fn remove(handles: &Handles, request: v1::UserRemoveRequest) -> Result<v1::Done, Status> {
    change(handles, AccessChange::RemoveUser(normalized(&request.name))).await
}

pub(super) fn list_tokens(handles: &Handles) -> v1::TokenListResponse {
    let tokens = &handles.cluster.snapshot().state.access.tokens;
    let tokens = tokens.iter().map(|(name, token)| v1::ApiToken {
        name: name.clone(),
        role: token.role.to_wire(),
        created_ms: token.created.0,
        expires_ms: token.expires.0,
        expired: token.is_expired(UnixTime(now_ms())),
    });
    v1::TokenListResponse { tokens: tokens.collect() }
}

pub(super) async fn create_token(
    handles: &Handles,
    request: v1::TokenCreateRequest,
) -> Result<v1::TokenCreateResponse, Status> {
    let (name, role, created) = (normalized(&request.name), parse_role(request.role)?, UnixTime(now_ms()));
    let valid_ms = if request.valid_ms == 0 { TOKEN_VALID_FOR.as_millis() } else { request.valid_ms };
    let expires = UnixTime(created.0.saturating_add(valid_ms)).min(UnixTime::MAX);
    let (token, hash) = token::generate().map_err(|p| refused(&p))?;
    let done =
        change(handles, AccessChange::AddToken(name.clone(), ApiToken { role, hash, created, expires }))
            .await?;
    Ok(v1::TokenCreateResponse { token, name, role: request.role, expires_ms: expires.0, index: done.index })
}

/// Accepts the value instead of the name, because that is what someone has who finds a leaked token.
pub(super) async fn revoke_token(
    handles: &Handles,
    request: v1::TokenRevokeRequest,
) -> Result<v1::Done, Status> {
    let given = normalized(&request.name);
    let name = token::find(&given, &handles.cluster.snapshot().state.access).map(|(name, _)| name.clone());
    change(handles, AccessChange::RevokeToken(name.unwrap_or(given))).await
}

pub(super) async fn set_open(handles: &Handles, request: v1::AccessSetRequest) -> Result<v1::Done, Status> {
    let snapshot = handles.cluster.snapshot();
    if request.open && snapshot.state.is_founded() && snapshot.state.ensure_secured().is_err() {
        // Such a farm is always open.
        return Ok(v1::Done { epoch: snapshot.state.epoch.0, index: snapshot.last_applied.index });
    }
    change(handles, AccessChange::SetClosed(!request.open)).await
}

pub(super) async fn authority(handles: &Handles) -> Result<v1::AuthorityResponse, Status> {
    handles.cluster.snapshot().state.ensure_secured().map_err(|p| refused(&p))?;
    let mut states = handles.cluster.states();
    let created = states.wait_for(|snapshot| snapshot.state.access.authority.is_some());
    drop(tokio::time::timeout(AUTHORITY_TIMEOUT, created).await);
    let authority = handles.cluster.snapshot().state.access.authority.clone().ok_or_else(|| {
        let fact = fact!(
            "no_authority",
            "the farm has no certificate authority yet: a server creates one as soon as there is a quorum"
        );
        refused(&Problem::new("no_authority", fact, "farmctl cluster status"))
    })?;
    Ok(v1::AuthorityResponse { certificate: authority.certificate })
}
