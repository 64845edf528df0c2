//! Converts checkers and monitored processes. SafeKit's defaults are written out, because Farm's differ.

use farm_core::fact;

use super::Outcome;
use super::config::{Converted, Converter, present, taken, unsupported, without_brackets};
use super::xml::Element;
use crate::action::Action;

impl Converter {
    pub(super) fn process(&mut self, element: &mut Element) -> Converted {
        let program = element.take("name").unwrap_or_default();
        // Farm watches a process whenever the application runs. Other classes would fail at the wrong time.
        if let Some(class) = element.take("class").filter(|class| class != "both" && class != "prim") {
            return unsupported(&format!("<proc name={program:?} class={class:?}>"));
        }
        if let Some(regex) = element.take("nameregex") {
            return unsupported(&format!("<proc nameregex={regex:?}>"));
        }
        let name = self.unused_name("process", &program);
        let mut values = vec![("name", Some(name.clone()))];
        let mut converted = taken(element, &format!("[[process]] {name}"));
        if element.take("service").is_some_and(|service| service == "yes") {
            element.take_if("atleast", &["1"]);
            values.push(("unit", Some(program)));
        } else {
            let regex = element.take("argregex");
            if regex.is_some() {
                converted = (
                    Outcome::Adapted,
                    fact!(
                        "import_regex",
                        "the process {name} is recognized by its command line alone, whatever its program",
                        name
                    ),
                );
            }
            values.extend([
                ("command", regex.is_none().then_some(program)),
                ("regex", regex),
                ("scope", Some("host".into())),
                (
                    "at_least",
                    element.take("atleast").map(|least| if least == "-1" { "0".into() } else { least }),
                ),
                ("at_most", element.take("atmax").filter(|most| most != "-1")),
            ]);
        }
        values.push(("action", element.take_if("action", &Action::OF_APPLICATION.map(|(name, _)| name))));
        self.settings.push("process", &present(&values));
        converted
    }

    pub(super) fn check(&mut self, element: &mut Element) -> Converted {
        let address = element.take("addr").unwrap_or_default();
        let host = without_brackets(&address);
        let (kind, target, action) = match element.name.as_str() {
            "tcp" => {
                let host = if self.resolved(host).parse::<core::net::Ipv6Addr>().is_ok() {
                    &format!("[{host}]")
                } else {
                    host
                };
                ("tcp", format!("{host}:{}", element.take("port").unwrap_or_default()), "restart")
            }
            "ping" => ("ping", host.into(), "wait"),
            "ip" => ("address", host.into(), "stopstart"),
            "module" if ["", "127.0.0.1", "localhost"].contains(&host) => {
                ("module", element.take("name").unwrap_or_default(), "wait")
            }
            "custom" => {
                let program = element.take("exec").unwrap_or_default();
                return (
                    Outcome::LeftOut,
                    fact!(
                        "import_custom",
                        "the checker {program} runs in a loop; rewrite it to test once and exit, and add it as a [[check]] with program",
                        program
                    ),
                );
            }
            "intf" => {
                return (
                    Outcome::LeftOut,
                    fact!(
                        "import_interface",
                        "<intf> names a network; add a [[check]] with the name of the interface"
                    ),
                );
            }
            name => return unsupported(&format!("<{name} addr={address:?}>")),
        };
        let is_early = element.take_if("when", &["pre", "both", "prim"]).is_some_and(|when| when == "pre");
        let action = element
            .take_if("action", &Action::ALL.map(|(name, _)| name))
            .unwrap_or_else(|| if is_early { "wait" } else { action }.into());
        let name = self.unused_name("check", element.take("ident").as_deref().unwrap_or(kind));
        let values = [
            ("name", Some(name.clone())),
            (kind, Some(target)),
            ("interval", self.amount(element.take("interval").or(Some("10".into())), "s")),
            ("timeout", self.amount(element.take("timeout").or(Some("5".into())), "s")),
            ("when", (action != "wait").then(|| if is_early { "always" } else { "up" }.into())),
            ("action", Some(action)),
        ];
        self.settings.push("check", &present(&values));
        taken(element, &format!("[[check]] {kind}.{name}"))
    }

    fn unused_name(&self, list: &'static str, wanted: &str) -> String {
        let name =
            self.resolved(wanted).replace(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c), "_");
        self.settings.unused_name(list, &name)
    }
}
