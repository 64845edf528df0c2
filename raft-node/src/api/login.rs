//! Calls that begin, extend and end a login.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use farm_auth::access::cookie::{Login, VALID_FOR};
use farm_auth::access::{password_link, setup_code};
use farm_consensus::servers_only;
use farm_core::access::{AccessChange, Caller, Denial, User, UserRole};
use farm_core::id::NodeId;
use farm_core::state::ClusterState;
use farm_core::time::UnixTime;
use farm_core::{Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;
use tonic::{Code, Status};

use super::Api;
use super::access::Call;
use super::refuse::{denied, invalid, refused, status};
use super::users::{change, normalized};
use crate::handles::Handles;
use crate::operations::console::Console;

pub(super) async fn login(
    api: &Api,
    call: &Call,
    request: v1::LoginRequest,
) -> Result<v1::LoginResponse, Status> {
    let (handles, name) = (for_passwords(api, call)?, normalized(&request.name));
    let password = check_password(api, &handles, call, &name, request.password).await?;
    let response = respond(api, &new_login(call, &name, &password))?;
    api.audit.done_by(&name, &call.origin, fact!("did_log_in", "logged in"));
    Ok(response)
}

pub(super) fn renew(api: &Api, call: &Call) -> Result<v1::LoginResponse, Status> {
    let cluster = &api.handles()?.cluster;
    let access = &cluster.snapshot().state.access;
    // Checked against the same state that is signed, because the password may have changed since the call was admitted.
    let caller = call.origin.identify(access, &cluster.vault(), UnixTime(now_ms()));
    let (name, began) = login_of(&caller)?;
    respond(api, &Login { began, ..new_login(call, name, &access.users[name].password) })
}

pub(super) async fn logout(handles: &Handles, call: &Call) -> Result<v1::Done, Status> {
    let (name, began) = login_of(&call.caller)?;
    change(handles, AccessChange::LogOut(name.into(), began)).await
}

pub(super) async fn change_password(
    api: &Api,
    call: &Call,
    request: v1::PasswordChangeRequest,
) -> Result<v1::LoginResponse, Status> {
    let (name, _) = login_of(&call.caller)?;
    let handles = for_passwords(api, call)?;
    check_password(api, &handles, call, name, request.current).await?;
    let password = api.passwords.seal(&handles.cluster, name, request.password).await?;
    change(
        &handles,
        AccessChange::SetUser { name: name.into(), role: None, password: Some(password.clone()) },
    )
    .await?;
    respond(api, &new_login(call, name, &password))
}

pub(super) async fn choose_password(
    api: &Api,
    call: &Call,
    request: v1::PasswordChooseRequest,
) -> Result<v1::LoginResponse, Status> {
    let handles = for_passwords(api, call)?;
    let name = user_of_link(api, &handles, call, &request.code)?;
    let password = api.passwords.seal(&handles.cluster, &name, request.password).await?;
    // The link may have been used or revoked while the hash waited for its turn.
    user_of_link(api, &handles, call, &request.code)?;
    change(
        &handles,
        AccessChange::SetUser { name: name.clone(), role: None, password: Some(password.clone()) },
    )
    .await?;
    api.audit.done_by(&name, &call.origin, fact!("did_choose_password", "chose a password with a link"));
    respond(api, &new_login(call, &name, &password))
}

fn user_of_link(api: &Api, handles: &Handles, call: &Call, code: &str) -> Result<String, Status> {
    let (snapshot, vault) = (handles.cluster.snapshot(), handles.cluster.vault());
    password_link::verify(code, &snapshot.state.access, &vault, UnixTime(now_ms())).ok_or_else(|| {
        api.audit.login_failed(&call.origin, fact!("with_password_link", "a password link"));
        let fact = fact!(
            "password_link_invalid",
            "this link was already used, has expired or is incomplete: ask an administrator for a new one"
        );
        status(Code::Unauthenticated, &Problem::new("password_link_invalid", fact, "farmctl user link NAME"))
    })
}

pub(super) fn show_setup_code(api: &Api) -> Result<v1::SetupCodeResponse, Status> {
    let handles = api.handles()?;
    handles.cluster.snapshot().state.ensure_needs_setup().map_err(|p| refused(&p))?;
    let code = setup_code::of(&handles.cluster.vault()).ok_or_else(|| refused(&servers_only()))?;
    Ok(v1::SetupCodeResponse { link: link(api, &handles, "setup", &code), code })
}

/// A page of this server, with `code` where browsers do not send it. Empty if the server does not listen for HTTP.
pub(super) fn link(api: &Api, handles: &Handles, page: &str, code: &str) -> String {
    let at = page_address(&handles.cluster.snapshot().state, handles.cluster.me(), &api.daemon.console());
    at.map(|at| format!("https://{at}/{page}#{code}")).unwrap_or_default()
}

/// Where a browser most likely reaches this server: the service network comes before the cluster networks and loopback.
pub(super) fn page_address(state: &ClusterState, me: NodeId, console: &Console) -> Option<SocketAddr> {
    let node = state.nodes.get(&me)?;
    let on_links = node.links.iter().flat_map(|link| &link.addresses).map(|(ip, _)| ip);
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let own = on_links.chain(node.addresses.values()).filter(|ip| !is_link_local(ip));
    let concrete = |at: &SocketAddr| {
        if !at.ip().is_unspecified() {
            return Some(*at);
        }
        own.clone().find(|ip| ip.is_ipv4() == at.is_ipv4()).map(|ip| SocketAddr::new(*ip, at.port()))
    };
    console.watch().borrow().listen.iter().filter_map(concrete).min_by_key(|at| at.ip().is_loopback())
}

pub(super) async fn first_user(
    api: &Api,
    call: &Call,
    request: v1::FirstUserRequest,
) -> Result<v1::LoginResponse, Status> {
    let (handles, name) = (for_passwords(api, call)?, normalized(&request.name));
    handles.cluster.snapshot().state.ensure_needs_setup().map_err(|p| refused(&p))?;
    if !setup_code::matches(&handles.cluster.vault(), &request.code) {
        api.audit.login_failed(&call.origin, fact!("with_setup_code", "the set-up code"));
        let fact = fact!("setup_code_wrong", "the set-up code is wrong; root on a server can show it");
        return Err(status(
            Code::Unauthenticated,
            &Problem::new("setup_code_wrong", fact, "farmctl access setup-link"),
        ));
    }
    let password = api.passwords.seal(&handles.cluster, &name, request.password).await?;
    change(&handles, AccessChange::AddFirstAdmin(name.clone(), User::new(UserRole::Admin, password.clone())))
        .await?;
    api.audit.done_by(&name, &call.origin, fact!("did_become_admin", "became the first administrator"));
    respond(api, &new_login(call, &name, &password))
}

/// The handles, if this node and this connection are fit for passwords.
fn for_passwords(api: &Api, call: &Call) -> Result<Arc<Handles>, Status> {
    if !call.origin.is_confidential() {
        return Err(denied(Denial::TlsRequired));
    }
    let handles = api.handles()?;
    let state = &handles.cluster.snapshot().state;
    state.access_on(handles.cluster.me()).ok_or_else(|| denied(Denial::NotMember))?;
    state.ensure_secured().and_then(|()| handles.cluster.ensure_server()).map_err(|p| refused(&p))?;
    Ok(handles)
}

/// Returns the stored form of the password.
async fn check_password(
    api: &Api,
    handles: &Handles,
    call: &Call,
    name: &str,
    password: String,
) -> Result<Arc<[u8]>, Status> {
    let stored = api.passwords.verify(&handles.cluster, call.origin.address(), name, password).await?;
    stored.ok_or_else(|| {
        // An unknown name is not recorded, because it may be a password that was typed into the wrong field.
        let exists = handles.cluster.snapshot().state.access.users.contains_key(name);
        api.audit.login_failed(
            &call.origin,
            if exists {
                fact!("with_name", "the name {name}", name)
            } else {
                fact!("with_unknown_name", "an unknown name")
            },
        );
        let problem = Problem::new(
            "login_failed",
            fact!("login_failed", "the name or the password is wrong"),
            "farmctl user password NAME",
        );
        status(Code::Unauthenticated, &problem)
    })
}

fn login_of(caller: &Caller) -> Result<(&str, UnixTime), Status> {
    match caller {
        Caller::User { name, began, .. } => Ok((name, *began)),
        Caller::Rejected(denial) => Err(denied(*denial)),
        Caller::Anonymous | Caller::Token { .. } | Caller::Root => Err(invalid(
            "bad_request",
            fact!("needs_password_login", "this call is for a user who has logged in with a password"),
            "farmctl user --help",
        )),
    }
}

fn new_login<'a>(call: &Call, name: &'a str, password: &'a [u8]) -> Login<'a> {
    Login { name, password, address: call.origin.address(), began: UnixTime(now_ms()) }
}

fn respond(api: &Api, login: &Login<'_>) -> Result<v1::LoginResponse, Status> {
    let cluster = &api.handles()?.cluster;
    let role = cluster.snapshot().state.access.users.get(login.name).map(|user| user.role);
    let cookie = login.cookie(&cluster.vault(), UnixTime(now_ms()));
    let (role, cookie) = role.zip(cookie).ok_or_else(|| denied(Denial::LoginExpired))?;
    let identity = api.describe(&Caller::User { name: login.name.into(), role, began: login.began });
    Ok(v1::LoginResponse { cookie, valid_ms: VALID_FOR.as_millis(), identity: Some(identity) })
}
