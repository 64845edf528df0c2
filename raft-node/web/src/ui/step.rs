//! The daemon names each next step as a command. This file knows the pages that do the same.

use farm_proto::Rpc;
use maud::{Markup, html};

use crate::console::{Visit, url};
use crate::language::{Language, texts};

texts! {
    overview = "See the overview", "Voir l’accueil";
    servers = "See the servers", "Voir les serveurs";
    add_server = "Invite a server", "Inviter un serveur";
    events = "See the events", "Voir les événements";
    log(module) = "Read the log of {module}", "Lire le journal de {module}";
    incidents = "See the incidents", "Voir les incidents";
    doctor = "Run the doctor", "Lancer le diagnostic";
    open(name) = "Open the page of {name}", "Ouvrir la page de {name}";
    start(module) = "Start {module}…", "Démarrer {module}…";
    stop(module) = "Stop {module}…", "Arrêter {module}…";
    restart(module) = "Restart {module}…", "Redémarrer {module}…";
    roll_back(module) = "Roll back {module}…", "Revenir à la version précédente de {module}…";
    mount(module) = "Mount the data of {module}…", "Monter les données de {module}…";
    edit(module) = "Edit {module}", "Modifier {module}";
    versions(module) = "See the versions of {module}", "Voir les versions de {module}";
    remove(name) = "Remove {name}…", "Retirer {name}…";
    add_module = "Create a module", "Créer un module";
    finalize = "Finish the upgrade…", "Terminer la mise à niveau…";
    tie_break = "Open the tie-break", "Ouvrir l’arbitrage";
    firewalls = "Check the firewalls", "Vérifier les pare-feu";
    backup = "Make a backup", "Faire une sauvegarde";
    support = "Get the support file", "Obtenir le fichier de support";
    drills = "Open the drills", "Ouvrir les exercices";
    settings = "Open the settings", "Ouvrir les paramètres";
}

const PROGRAM: &str = "farmctl ";

/// The page that does what a command does.
struct Step {
    /// The call that its reader must be allowed to make.
    needs: Option<Rpc>,
    url: String,
    label: String,
}

impl Step {
    /// `None` if `text` has no command of `farmctl`, or one that needs a shell.
    fn of(t: Texts, text: &str) -> Option<Self> {
        let all: Vec<&str> = text.split_once(PROGRAM)?.1.split(' ').collect();
        // Placeholders are in capitals.
        let is_name = |word: &&str| word.starts_with(|c: char| c.is_ascii_lowercase());
        let words: Vec<&str> = all.iter().copied().take_while(is_name).collect();
        let option = |name: &str| all.iter().copied().skip_while(|word| *word != name).nth(1).filter(is_name);
        let page =
            |needs: Option<Rpc>, path: &str, label: String| Some(Self { needs, url: path.into(), label });
        match words[..] {
            ["status" | "watch", ..] | ["cluster", "status", ..] | ["module" | "service", "list", ..] => {
                page(None, "/", t.overview())
            }
            ["node", "list", ..] | ["cluster", "check", ..] => page(None, "/servers", t.servers()),
            ["events", ..] => page(None, "/logs", t.events()),
            ["why", ..] => page(Some(Rpc::incidents), "/incidents", t.incidents()),
            ["notify", "set", ..] => page(Some(Rpc::notify_set), "/notifications", t.settings()),
            ["doctor" | "notify", ..] => page(Some(Rpc::doctor), "/doctor", t.doctor()),
            ["module", "new", ..] => page(Some(Rpc::module_apply), "/new-module", t.add_module()),
            // The page of the module has the buttons for both.
            ["module", verb @ ("restart" | "rollback"), module, ..] if all.contains(&"--rolling") => {
                let label = if verb == "restart" { t.restart(module) } else { t.roll_back(module) };
                page(Some(Rpc::module_control), &url(&["modules", module], &[]), label)
            }
            ["module", verb, module, ..] => Self::of_module(t, verb, module, option("--node")),
            ["checker", _, module, ..] => Self::of_module(t, "show", module, None),
            ["node", "invite", ..] => page(Some(Rpc::invite), "/servers", t.add_server()),
            ["node", "leave", node, ..] => {
                page(Some(Rpc::leave), &url(&["servers", node, "remove"], &[]), t.remove(node))
            }
            ["node", "maintenance", _, node, ..] | ["node", "restart", node, ..] => {
                page(Some(Rpc::maintenance_on), &url(&["servers", node], &[]), t.open(node))
            }
            ["cluster", "finalize", ..] => page(Some(Rpc::cluster_finalize), "/servers", t.finalize()),
            ["cluster", "tie-break", ..] => page(None, "/tie-break", t.tie_break()),
            ["firewall", ..] => {
                let to = url(&["firewall"], &[("module", option("--module").unwrap_or_default())]);
                page(Some(Rpc::firewall_check), &to, t.firewalls())
            }
            ["backup", ..] => page(Some(Rpc::backup), "/backup", t.backup()),
            ["snapshot", ..] => page(Some(Rpc::collect), "/support", t.support()),
            ["drill", ..] => page(Some(Rpc::drill), "/drills", t.drills()),
            ["access", "close" | "open", ..] => page(Some(Rpc::user_list), "/access#reading", t.settings()),
            ["access", "console", ..] => page(Some(Rpc::console_set), "/access/console", t.settings()),
            _ => None,
        }
    }

    fn of_module(t: Texts, verb: &str, module: &str, node: Option<&str>) -> Option<Self> {
        let below = |page: &str| url(&["modules", module, page], &[]);
        let control =
            node.map_or_else(|| below("everywhere"), |node| url(&["modules", module, "on", node], &[]));
        let (needs, to, label) = match verb {
            "log" | "applog" => (
                None,
                url(&["logs"], &[("module", module), ("node", node.unwrap_or_default())]),
                t.log(module),
            ),
            "show" | "swap" | "prim" | "verify" | "weight" | "weights" => {
                (None, url(&["modules", module], &[]), t.open(module))
            }
            "start" => (Some(Rpc::module_control), control, t.start(module)),
            "stop" => (Some(Rpc::module_control), control, t.stop(module)),
            "restart" | "stopstart" => (Some(Rpc::module_control), control, t.restart(module)),
            "mount" => (Some(Rpc::module_control), url(&["modules", module], &[]), t.mount(module)),
            "apply" => (Some(Rpc::module_apply), below("edit"), t.edit(module)),
            "rollback" => (Some(Rpc::module_apply), below("versions"), t.versions(module)),
            "remove" => (Some(Rpc::module_apply), below("remove"), t.remove(module)),
            _ => return None,
        };
        Some(Self { needs, url: to, label })
    }

    fn link(&self) -> Markup {
        html! { a href=(self.url) { (self.label) } }
    }
}

/// Who reads a next step. Without a visit, it is a user whose form was refused.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) language: Language,
    pub(super) visit: Option<&'a Visit>,
}

impl Reader<'_> {
    fn step(self, text: &str) -> Option<Step> {
        let is_allowed = |step: &Step| self.visit.zip(step.needs).is_none_or(|(visit, call)| visit.may(call));
        Step::of(Texts(self.language), text).filter(is_allowed)
    }

    /// A step that is a command. `None` if it would lead to the page that shows it, or has no place in a form.
    pub(super) fn command(self, command: &str) -> Option<Markup> {
        match (self.step(command), self.visit) {
            (Some(step), Some(visit)) if step.url == visit.uri.path() => None,
            (Some(step), _) => Some(step.link()),
            (None, None) if command.contains(PROGRAM) => None,
            (None, _) => Some(html! { code { (command) } }),
        }
    }

    /// A sentence, which may end with a colon and a command. `prose` writes the words.
    pub(super) fn sentence(self, text: &str, prose: fn(&str) -> Markup) -> Markup {
        let Some(at) = text.rfind(": farmctl ").filter(|at| !text[*at..].contains(['\n', ';'])) else {
            return prose(text);
        };
        match (self.step(&text[at..]), self.visit) {
            (Some(step), _) => html! { (prose(&text[..=at])) " " (step.link()) },
            (None, None) => prose(text[..at].trim_end()),
            (None, Some(_)) => prose(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use farm_proto::v1::UserRole;

    use crate::console::fake;
    use crate::facts::Fact;
    use crate::language::Language::{self, English};
    use crate::problem::Problem;
    use crate::ui;

    fn advice(role: UserRole, command: &str) -> String {
        let fact = Fact::default().with_remedy(English, command, None);
        ui::advice(&fake::visit(English, role), &fact).into_string()
    }

    #[test]
    fn a_command_becomes_a_link_to_the_page_that_does_the_same() {
        for (command, page) in [
            ("farmctl node list", "/servers"),
            ("farmctl module applog shop --node node2", "/logs?module=shop&amp;node=node2"),
            ("farmctl module start shop --node node2", "/modules/shop/on/node2"),
            ("farmctl module stop shop --wait", "/modules/shop/everywhere"),
            ("farmctl module rollback shop --revision 7 --rolling", "/modules/shop"),
            ("farmctl module mount shop", "/modules/shop"),
            ("farmctl node maintenance off node2", "/servers/node2"),
            ("farmctl firewall open --module shop", "/firewall?module=shop"),
            ("farmctl access close", "/access#reading"),
        ] {
            let html = advice(UserRole::Admin, command);
            assert!(
                html.contains(&format!("href=\"{page}\"")) && !html.contains("farmctl"),
                "{command}: {html}"
            );
        }
        assert_eq!(advice(UserRole::Admin, "farmctl status"), "", "it is the page that is open");
    }

    #[test]
    fn a_rolling_rollback_is_not_called_a_restart() {
        assert!(advice(UserRole::Admin, "farmctl module rollback shop --rolling").contains("Roll back shop"));
        assert!(advice(UserRole::Admin, "farmctl module restart shop --rolling").contains("Restart shop"));
    }

    #[test]
    fn a_command_stays_if_it_needs_a_shell_a_name_or_another_role() {
        for (role, command) in [
            (UserRole::Admin, "farmctl recover"),
            (UserRole::Admin, "systemctl status farmd"),
            (UserRole::Admin, "farmctl module weight MODULE NODE 100"),
            (UserRole::Monitor, "farmctl module start shop"),
        ] {
            assert!(advice(role, command).contains(&format!("<code>{command}</code>")), "{command}");
        }
    }

    #[test]
    fn an_error_in_a_form_names_no_command_of_farmctl() {
        let with_command = |code: &str, command: &str| Problem::new(code, "refused", command);
        for language in Language::ALL {
            for problem in [
                with_command("bad_address", "farmctl node set NODE --address NETWORK=IP"),
                with_command("login_throttled", "farmctl help login_throttled"),
                with_command("no_leader", "farmctl cluster status"),
                Problem::new("x", "refused", farm_core::fact!("see_node_list", "see farmctl node list")),
            ] {
                let html = ui::problem(language, Some(&problem)).into_string();
                assert!(!html.contains("farmctl"), "{html}");
                assert_eq!(html.contains("192.0.2.7"), problem.code == "bad_address", "{html}");
            }
        }
    }

    #[test]
    fn a_command_at_the_end_of_a_sentence_becomes_a_link_too() {
        let fact = Fact {
            text: "When the work is done: farmctl node maintenance off node2".into(),
            ..Fact::default()
        };
        let html = ui::advice(&fake::visit(English, UserRole::Control), &fact).into_string();
        assert!(html.contains("done: <a href=\"/servers/node2\">") && !html.contains("farmctl"), "{html}");
    }
}
