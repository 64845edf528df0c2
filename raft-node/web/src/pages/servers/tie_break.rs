//! What decides which of two servers continues when they lose contact.

use axum::http::StatusCode;
use farm_core::code::ConditionCode;
use farm_proto::Rpc;
use farm_proto::v1::{self, TieBreakKind};
use farm_view::Open;
use maud::{Markup, html};

use super::{heading, invitation, no_action};
use crate::client::{Client, rpc};
use crate::console::{Answer, Page, Section, Visit, redirect, url};
use crate::facts::{self, Fact};
use crate::language::texts;
use crate::problem::Result;
use crate::ui::{self, Field, Tone};

texts! {
    title = "Tie-break", "Arbitrage";
    about = "When two servers lose contact, neither knows whether the other server has failed. Something else must decide which one continues.",
        "Quand deux serveurs perdent le contact, aucun ne sait si l’autre est en panne. Un tiers doit décider lequel continue.";
    alone = "With one server, no other server can take over.",
        "Avec un seul serveur, aucun autre ne peut prendre le relais.";
    majority = "With three or more nodes, the majority decides which servers continue. A tie-break helps only when two are left.",
        "À partir de trois nœuds, la majorité décide quels serveurs continuent. L’arbitrage ne sert que s’il n’en reste que deux.";
    undecided = "If one of the two servers fails now, no client is served.",
        "Si l’un des deux serveurs tombe en panne maintenant, plus aucun client n’est servi.";
    decides[count](routers) = "The router {routers} decides which server continues." | "The routers {routers} decide which server continues.",
        "Le routeur {routers} décide quel serveur continue." | "Les routeurs {routers} décident quel serveur continue.";
    passed = "The self-test passed. Last run:", "L’autotest a réussi. Dernière exécution :";
    testing = "The self-test is running, or waits for a server.", "L’autotest est en cours ou attend un serveur.";
    found(router) = "The router {router} was found.", "Le routeur {router} a été trouvé.";
    claimed(node, address, previous) = "{node} claimed {address} and got answers, while {previous} got none.",
        "{node} a revendiqué {address} et reçu des réponses, tandis que {previous} n’en a reçu aucune.";
    untested = "The tie-break is disabled until it passes its self-test, which needs all voting servers.",
        "L’arbitrage est désactivé tant qu’il n’a pas réussi son autotest, qui nécessite tous les serveurs votants.";
    unused(router) = "The router {router} is not used.", "Le routeur {router} n’est pas utilisé.";
    restored = "The self-test failed, so the previous choice was restored.",
        "L’autotest a échoué : le choix précédent a été rétabli.";
    not_restored = "The self-test failed, and the previous choice could not be restored.",
        "L’autotest a échoué et le choix précédent n’a pas pu être rétabli.";
    causes = "The router may be down, limit pings, or answer both servers.",
        "Le routeur est peut-être en panne, limite les pings ou répond aux deux serveurs.";
    choose = "Choose what decides", "Choisir le mode d’arbitrage";
    show = "Show the tie-break", "Voir l’arbitrage";
    test = "Repeat the self-test", "Relancer l’autotest";
    question = "What decides?", "Comment départager les serveurs ?";
    witness = "A third machine votes", "Une troisième machine vote";
    witness_about = "The best choice if you have one. This witness can be small, and serves no clients.",
        "Le meilleur choix si vous en avez une. Une petite machine suffit : ce témoin ne sert aucun client.";
    exclusive = "A router chooses one server", "Un routeur choisit un seul serveur";
    exclusive_about = "Only one server continues. It needs a free address, but no change to the router. Farm tests it at once.",
        "Un seul serveur continue. Il faut une adresse libre, mais rien à modifier sur le routeur. Farm le teste aussitôt.";
    plain = "Each server that reaches a router continues", "Tout serveur qui atteint un routeur continue";
    plain_about = "For routers that fail that test. Both servers may then serve the same clients (split brain).",
        "Pour les routeurs qui échouent à ce test. Les deux serveurs risquent alors de servir les mêmes clients (split-brain).";
    none = "Nothing decides", "Aucun arbitrage";
    none_about = "If one server fails, the other server stops serving too.",
        "Si un serveur tombe en panne, l’autre cesse aussi de servir.";
    routers = "Router", "Routeur";
    routers_hint = "Its own IP address, not one that routers share (VRRP, HSRP). Separate several routers with commas.",
        "Sa propre adresse IP, et non une adresse partagée (VRRP, HSRP). Séparez plusieurs routeurs par des virgules.";
    address = "Free address", "Adresse libre";
    address_hint = "An IPv4 address in the router’s network. Keep it out of DHCP, and never give it to a machine.",
        "Une adresse IPv4 du réseau du routeur. Excluez-la du DHCP et ne l’attribuez jamais à une machine.";
    start_alone(time) = "Let a server that starts alone serve after {time}. Split brain is then possible if the other server runs, but cannot reach the router.",
        "Autoriser un serveur qui démarre seul à servir après {time}. Un split-brain est alors possible si l’autre serveur fonctionne sans atteindre le routeur.";
    apply = "Apply this choice", "Appliquer ce choix";
}

/// How long a server that starts alone waits, unless another time is set. `farmctl` has the same default.
const START_ALONE_MS: u64 = 60_000;
/// The conditions under which a tie-break that is set would not decide.
const FAULTS: [ConditionCode; 3] =
    [ConditionCode::TieBreakIdle, ConditionCode::TieBreakDeaf, ConditionCode::RouterSilent];
/// The conditions under which both servers may continue.
const RISKS: [ConditionCode; 2] = [ConditionCode::TieBreakPlain, ConditionCode::TieBreakLonely];

/// Whether this page explains the condition.
pub(in crate::pages) fn is_warning(open: &Open) -> bool {
    FAULTS.iter().chain(&RISKS).any(|code| open.word == *code)
}

pub(super) async fn show(client: Client, visit: Visit) -> Answer {
    let mut initial = current(&visit);
    if initial.address.is_empty() && !visit.is_update && visit.may(Rpc::tie_break_suggest) {
        let suggested = rpc!(client, tie_break_suggest, v1::TieBreakSuggestRequest {})?;
        initial.address = suggested.address;
        initial.routers.extend(initial.routers.is_empty().then_some(suggested.router));
    }
    Ok(page(&visit, &initial, &Markup::default(), &invitation::progress(&client, &visit)).into())
}

pub(super) async fn act(client: Client, visit: Visit) -> Answer {
    let answer = |result: Markup| page(&visit, &current(&visit), &result, &Markup::default());
    if visit.form.has("test") {
        rpc!(client, tie_break_rehearse, v1::TieBreakRehearseRequest {})?;
        return Ok(redirect(visit.here()));
    }
    if visit.form.get("kind") == Some("witness") {
        let invitation = invitation::create(&client, &visit, v1::NodeRole::Witness).await?;
        return Ok(page(&visit, &current(&visit), &Markup::default(), &invitation).into());
    }
    let self_test = match rpc!(client, tie_break_set, request(&visit)?) {
        Ok(set) => set.tie_break.and_then(|set| set.rehearsed),
        Err(problem) => {
            return Ok(answer(ui::problem(visit.language, Some(&problem)))
                .with_problem(Some(&problem))
                .into());
        }
    };
    Ok(match self_test.filter(|test| !test.failure.is_empty()) {
        Some(test) => answer(restore(&client, &visit, &test).await).with_status(StatusCode::CONFLICT).into(),
        None => redirect(if visit.query.has("next") { visit.next() } else { visit.here() }),
    })
}

/// Sets the previous tie-break again, because one that fails its self-test is disabled.
async fn restore(client: &Client, visit: &Visit, test: &v1::Rehearsal) -> Markup {
    let t = Texts(visit.language);
    let problem = rpc!(client, tie_break_set, current(visit)).err();
    let outcome = if problem.is_none() { t.restored() } else { t.not_restored() };
    html! {
        (ui::error(html! { p { (outcome) " " (t.causes()) } p.small { (facts::say(t.0, &test.failure, test.coded_failure.as_ref())) } }))
        (ui::problem(t.0, problem.as_ref()))
    }
}

/// The request that sets the tie-break as it was at the start of the visit.
fn current(visit: &Visit) -> v1::TieBreakRequest {
    let v1::TieBreak { kind, routers, address, start_alone_ms, .. } =
        visit.status.tie_break.clone().unwrap_or_default();
    v1::TieBreakRequest {
        kind,
        routers: routers.into_iter().map(|router| router.ip).collect(),
        address,
        start_alone_ms,
    }
}

fn start_alone_ms(visit: &Visit) -> u64 {
    Some(current(visit).start_alone_ms).filter(|ms| *ms > 0).unwrap_or(START_ALONE_MS)
}

/// Leaves out the fields that the chosen kind does not use, because browsers also send those that are not displayed.
pub(super) fn request(visit: &Visit) -> Result<v1::TieBreakRequest> {
    let form = &visit.form;
    let routers = form.words("routers");
    Ok(match form.value("kind").as_str() {
        "none" => v1::TieBreakRequest::default(),
        "plain" => v1::TieBreakRequest { kind: TieBreakKind::Plain.into(), routers, ..Default::default() },
        "exclusive" => v1::TieBreakRequest {
            kind: TieBreakKind::Exclusive.into(),
            routers,
            address: form.trimmed("address"),
            start_alone_ms: if form.has("start-alone") { start_alone_ms(visit) } else { 0 },
        },
        _ => return Err(no_action()),
    })
}

/// `result` answers the form.
pub(super) fn page(
    visit: &Visit,
    initial: &v1::TieBreakRequest,
    result: &Markup,
    invitation: &Markup,
) -> Page {
    let t = Texts(visit.language);
    let content = html! {
        div.narrow.stack {
            (heading(visit, &t.title()))
            p { (t.about()) }
            section #decision .card.pad.stack data-live {
                (state(visit))
                @if current(visit).kind() == TieBreakKind::Exclusive && visit.may(Rpc::tie_break_rehearse) {
                    form.buttons method="post" { button.button name="test" { (t.test()) } }
                }
            }
            @if visit.may(Rpc::tie_break_set) { (form(visit, initial, result)) }
            (invitation)
        }
    };
    Page::new(Section::Servers, t.title(), content).with_asset("tie-break.css").with_asset("copy.js")
}

fn form(visit: &Visit, initial: &v1::TieBreakRequest, result: &Markup) -> Markup {
    let (t, sent) = (Texts(visit.language), &visit.form);
    let kind = if initial.kind() == TieBreakKind::Plain { "plain" } else { "exclusive" };
    let starts_alone = if sent.has("kind") { sent.has("start-alone") } else { initial.start_alone_ms > 0 };
    let kinds = [
        ("witness", t.witness(), t.witness_about()),
        ("exclusive", t.exclusive(), t.exclusive_about()),
        ("plain", t.plain(), t.plain_about()),
        ("none", t.none(), t.none_about()),
    ];
    html! {
        form.card.pad.stack method="post" data-draft="tie-break" {
            (Field::new(sent, "kind", t.question()).or(kind).choice(kinds))
            div.fields.for-routers {
                (Field::new(sent, "routers", t.routers()).or(initial.routers.join(", ")).hint(t.routers_hint()).text())
                div.for-exclusive { (Field::new(sent, "address", t.address()).or(&initial.address).hint(t.address_hint()).text()) }
            }
            div.for-exclusive { (ui::checkbox("start-alone", t.start_alone(t.0.duration(start_alone_ms(visit))), starts_alone)) }
            (result)
            div.buttons { button.button.first { (t.apply()) } }
        }
    }
}

/// Whether a majority or a working tie-break decides.
pub(in crate::pages) fn is_decided(visit: &Visit) -> bool {
    visit.nodes().count() > 2 || works(visit)
}

fn works(visit: &Visit) -> bool {
    let is_usable = |set: &v1::TieBreak| {
        set.kind() == TieBreakKind::Plain
            || set.rehearsed.as_ref().is_some_and(|test| test.failure.is_empty())
    };
    visit.status.tie_break.as_ref().is_some_and(is_usable)
        && !visit.status.conditions.iter().any(|condition| ConditionCode::is_among(&condition.code, &FAULTS))
}

/// The state with a link to the page, for other pages.
pub(in crate::pages) fn summary(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    html! {
        (state(visit))
        @if visit.servers().count() > 1 {
            @if !is_decided(visit) && visit.may(Rpc::tie_break_set) {
                div.buttons { a.button.first href=(url(&["tie-break"], &[("next", visit.here())])) { (t.choose()) } }
            } @else {
                p { a href="/tie-break" { (t.show()) } }
            }
        }
    }
}

fn state(visit: &Visit) -> Markup {
    let t = Texts(visit.language);
    let Some(set) = &visit.status.tie_break else {
        return match (visit.servers().count(), visit.nodes().count()) {
            (..2, _) => html! { p { (t.alone()) } },
            (_, 2) => ui::notice(Tone::Wait, t.undecided()),
            _ => html! { p { (t.majority()) } },
        };
    };
    let mut warnings = Open::all(&visit.status);
    warnings.retain(is_warning);
    html! {
        @if works(visit) {
            @let tone = if warnings.is_empty() { Tone::Up } else { Tone::Wait };
            (ui::notice(tone, t.decides(set.routers.len(), t.0.list(set.routers.iter().map(|router| &router.ip)))))
        } @else if warnings.is_empty() {
            (ui::notice(Tone::Wait, t.untested()))
        }
        @for open in &warnings { (ui::notice(open.level.into(), ui::advice(visit, &Fact { remedy: None, ..facts::condition(t.0, &visit.status, open) }))) }
        @if let Some(test) = set.rehearsed.as_ref().filter(|test| test.failure.is_empty()) {
            @if test.again { p.marked { (ui::icon(Tone::Wait)) (t.testing()) } }
            p.small.soft { (t.passed()) " " (ui::time(test.at_ms)) }
            (steps(visit, set, test))
            @for unfit in &test.unfit { p.small { (t.unused(&unfit.router)) " " (facts::clause(t.0, &unfit.why, unfit.coded_why.as_ref())) } }
        }
    }
}

/// The steps of a self-test. A router is used only if it has passed them all, with the servers in this order.
fn steps(visit: &Visit, set: &v1::TieBreak, test: &v1::Rehearsal) -> Markup {
    let t = Texts(visit.language);
    let names: Vec<_> = test.nodes.iter().map(|id| visit.node_name(*id)).collect();
    let step = |text| html! { li.hint { (ui::icon(Tone::Up)) span { (text) } } };
    html! {
        @for router in set.routers.iter().filter(|router| test.unfit.iter().all(|unfit| unfit.router != router.ip)) {
            ol {
                (step(t.found(&router.ip)))
                @for (previous, node) in names.iter().zip(names.iter().cycle().skip(1)) {
                    (step(t.claimed(node, &set.address, previous)))
                }
            }
        }
    }
}
