//! The tokens of scripts and other programs.

use farm_proto::v1;
use maud::{Markup, html};

use super::{Access, ROLES, Texts, parse_role, refusal, role_label, role_name};
use crate::client::{Client, rpc};
use crate::console::{Answer, Form, Visit, redirect};
use crate::pages::servers::invitation::secret;
use crate::problem::Problem;
use crate::ui::{self, Field, Tone};

/// The choices for how long a token is valid.
const DAYS: [u16; 4] = [7, 30, DEFAULT_DAYS, 365];
const DEFAULT_DAYS: u16 = 90;

fn days_ms(days: u16) -> u64 {
    u64::from(days) * 24 * 3_600_000
}

pub(super) fn request(form: &Form) -> v1::TokenCreateRequest {
    let valid_ms = days_ms(form.value("days").parse().unwrap_or(DEFAULT_DAYS));
    v1::TokenCreateRequest {
        name: form.trimmed("token"),
        role: parse_role(&form.value("token-role")),
        valid_ms,
    }
}

pub(super) async fn revoke(client: &Client, form: &Form) -> Answer {
    rpc!(client, token_revoke, v1::TokenRevokeRequest { name: form.value("revoked") })?;
    Ok(redirect("/access#tokens"))
}

pub(super) fn card(visit: &Visit, access: &Access, problem: Option<&Problem>) -> Markup {
    let t = Texts(visit.language);
    let field = |name, label| Field::new(&visit.form, name, label);
    html! {
        section #tokens .card {
            h2 { (t.tokens()) }
            @if !access.tokens.is_empty() {
                table.list {
                    thead { tr { @for name in [t.name(), t.role(), t.expires()] { th scope="col" { (name) } } td {} } }
                    tbody { @for token in &access.tokens { (row(t, token)) } }
                }
            }
            @if let Some(new) = &access.new_token { div.foot { (secret(t.0, &t.shown_once(&new.name), &new.token)) } }
            form.foot.stack method="post" action="/access" data-draft="new token" {
                (refusal(visit, "revoke", problem))
                p { (ui::with_code(&t.tokens_about())) }
                p.small { a href="/api/v1/openapi.json" { (t.api_description()) } }
                div.fields {
                    (field("token", t.token_name()).required().text())
                    (field("token-role", t.token_role()).select(ROLES.map(|role| (role_name(role), role_label(t, role)))))
                    (field("days", t.valid_for()).or(DEFAULT_DAYS).select(DAYS.map(|days| (days.to_string(), t.0.duration(days_ms(days))))))
                }
                (refusal(visit, "token", problem))
                div.buttons { button.button name="do" value="token" { (t.create_token()) } }
            }
        }
    }
}

fn row(t: Texts, token: &v1::ApiToken) -> Markup {
    html! {
        tr data-key=(token.name) {
            th scope="row" { (token.name) }
            td { (role_label(t, token.role())) }
            td data-label=(t.expires()) { @if token.expired { (ui::badge(Tone::Stop, t.expired())) } @else { (ui::time(token.expires_ms)) } }
            td {
                details {
                    summary aria-label={ (t.revoke()) " " (token.name) } { (t.revoke()) }
                    form.stack method="post" action="/access" {
                        p.small { (t.if_revoked()) }
                        (ui::hidden("revoked", &token.name))
                        button.button.risky name="do" value="revoke" { (t.revoke_now()) }
                    }
                }
            }
        }
    }
}
