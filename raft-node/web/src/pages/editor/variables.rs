//! Labels and help for the variables of the templates. Those of a user keep their names and their comments.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use farm_module::draft::{SettingsText, TablePath};
use farm_module::{MIRROR_TEMPLATES, SETTINGS, STANDBY_TEMPLATES, TEMPLATES, template};

use crate::language::{Language, texts};

texts! {
    root = "Directory of the pages", "Répertoire des pages";
    root_help = "It must exist on every server. A name without / at the beginning is a directory of this module. Without an index.html, the first page says which server answered.",
        "Il doit exister sur chaque serveur. Un nom sans / au début désigne un répertoire de ce module. Sans index.html, la page d’accueil indique quel serveur a répondu.";
    webapps = "Directory of the applications", "Répertoire des applications";
    webapps_help = "On every server, with .war files or directories. A name without / at the beginning is a directory of this module. The application ROOT answers at /.",
        "Sur chaque serveur, avec des fichiers .war ou des répertoires. Un nom sans / au début désigne un répertoire de ce module. L’application ROOT répond à l’adresse /.";
    page = "Page for the health check", "Page du contrôle de santé";
    page_help = "A path that answers with a status from 200 to 399 while the application is healthy.",
        "Un chemin qui répond avec un code de 200 à 399 tant que l’application fonctionne.";
    backends = "Backend servers", "Serveurs d’arrière-plan";
    backends_help = "Addresses with ports, separated by spaces. Every server of the farm must reach all of them.",
        "Des adresses avec leurs ports, séparées par des espaces. Chaque serveur de la ferme doit pouvoir toutes les joindre.";
    unit = "systemd unit", "Unité systemd";
    unit_help = "The unit that Farm starts and stops. Its name can depend on the distribution: Samba is smbd.service on Debian, and smb.service on RHEL.",
        "L’unité que Farm démarre et arrête. Son nom peut dépendre de la distribution : Samba s’appelle smbd.service sous Debian et smb.service sous RHEL.";
    image = "Container image", "Image du conteneur";
    image_help = "Load it on every server first, because a start that downloads it is slow.",
        "Chargez-la d’abord sur chaque serveur, car un démarrage qui la télécharge est lent.";
    engine = "Container engine", "Moteur de conteneurs";
    engine_help = "docker or podman. Leave it empty for the one that is installed.", "docker ou podman. Laissez vide pour utiliser celui qui est installé.";
    machine = "Name of the virtual machine", "Nom de la machine virtuelle";
    machine_help = "As virsh list shows it.", "Tel que virsh list l’affiche.";
    directory = "Directory of the virtual machine", "Répertoire de la machine virtuelle";
    directory_help = "It has the files of the machine, and is mirrored.", "Il contient les fichiers de la machine et est mis en miroir.";
    java_options = "Options of Java", "Options de Java";
    java_options_help = "For example -Xmx2g.", "Par exemple -Xmx2g.";
    java_home = "Directory of Java", "Répertoire de Java";
    tomcat_home = "Directory of Tomcat", "Répertoire de Tomcat";
    home_help = "Leave it empty to use the package of the distribution.", "Laissez vide pour utiliser le paquet de la distribution.";
}

/// The name and the comment of each variable of the templates.
static OF_TEMPLATES: LazyLock<BTreeSet<(String, Option<String>)>> = LazyLock::new(|| {
    let mut all = BTreeSet::new();
    for settings in templates() {
        let keys = ["macros", "env"].into_iter().flat_map(|table| settings.keys(TablePath::Named(table)));
        all.extend(keys.map(|key| (key.name.clone(), settings.comment(&key))));
    }
    all
});

fn templates() -> impl Iterator<Item = SettingsText> {
    let names = TEMPLATES.into_iter().chain(STANDBY_TEMPLATES).chain(MIRROR_TEMPLATES);
    names.filter_map(|name| SettingsText::parse(template(name)?.0.get(SETTINGS)?.as_text()?))
}

fn label_and_help(t: Texts, name: &str) -> Option<(String, String)> {
    Some(match name {
        "BACKENDS" => (t.backends(), t.backends_help()),
        "CATALINA_HOME" => (t.tomcat_home(), t.home_help()),
        "DIRECTORY" => (t.directory(), t.directory_help()),
        "ENGINE" => (t.engine(), t.engine_help()),
        "IMAGE" => (t.image(), t.image_help()),
        "JAVA_HOME" => (t.java_home(), t.home_help()),
        "JAVA_OPTS" => (t.java_options(), t.java_options_help()),
        "MACHINE" => (t.machine(), t.machine_help()),
        "PAGE" => (t.page(), t.page_help()),
        "ROOT" => (t.root(), t.root_help()),
        "UNIT" => (t.unit(), t.unit_help()),
        "WEBAPPS" => (t.webapps(), t.webapps_help()),
        _ => return None,
    })
}

/// The label and the hint of a variable. With another comment than in the templates, it may have another meaning.
pub(super) fn describe(language: Language, name: &str, comment: Option<String>) -> (String, Option<String>) {
    let variable = (name.to_owned(), comment);
    match label_and_help(Texts(language), name).filter(|_| OF_TEMPLATES.contains(&variable)) {
        Some((label, help)) => (format!("{label} ({name})"), Some(help)),
        None => variable,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{fields, texts as editor};
    use super::*;

    #[test]
    fn every_variable_of_a_template_has_a_label_and_help_in_both_languages() {
        let hints = |language: Language| -> Vec<_> {
            let fields = templates()
                .flat_map(|settings| fields::Fields::of(editor::Texts(language), &settings).application);
            fields.map(|field| (field.label != field.key.name, field.key.name, field.hint)).collect()
        };
        let [english, french] = Language::ALL.map(hints);
        assert!(english.len() > 10, "{english:?}");
        for ((has_label, name, english), (_, _, french)) in english.into_iter().zip(french) {
            assert!(has_label && english.is_some() && french.is_some() && english != french, "{name}");
        }
    }

    #[test]
    fn a_variable_of_a_user_keeps_its_name_and_its_comment() {
        let comment = Some("the first administrator".to_owned());
        assert_eq!(describe(Language::French, "ROOT", comment.clone()), ("ROOT".to_owned(), comment));
    }
}
