//! The texts around every page.

crate::language::texts! {
    own_name = "English", "Français";
    skip = "Skip to the content", "Aller au contenu";
    navigation = "Main menu", "Menu principal";
    overview = "Overview", "Accueil";
    servers = "Servers", "Serveurs";
    incidents = "Incidents", "Incidents";
    colour = "State of the farm", "État de la ferme";
    green = "Healthy", "Normal";
    yellow = "Warning", "À surveiller";
    red = "Problem", "Problème";
    no_colour = "Unknown", "Inconnu";
    logs = "Logs", "Journaux";
    access = "Settings", "Paramètres";
    live(node) = "Live, from {node}", "En direct, depuis {node}";
    log_in = "Log in", "Se connecter";
    log_out = "Log out", "Se déconnecter";
    user_name = "User name", "Nom d’utilisateur";
    password = "Password", "Mot de passe";
    login_ended = "Your login has ended", "Votre session a expiré";
    input_kept = "Log in to continue. What you typed is kept.", "Connectez-vous pour continuer. Votre saisie est conservée.";
    log_in_and_send = "Log in and send the form", "Se connecter et envoyer le formulaire";
    lost(node) = "{node} does not answer.", "{node} ne répond pas.";
    new_certificate = "If it is running, reload the page: its certificate may have changed.",
        "S’il est en marche, rechargez la page : son certificat a peut-être changé.";
    last_update = "Last update:", "Dernière mise à jour :";
    continue_on(node) = "Continue on {node}", "Continuer sur {node}";
    unanswered = "Your request got no answer. Check whether it took effect before you repeat it.",
        "Votre demande est restée sans réponse. Vérifiez si elle a pris effet avant de la renouveler.";
    busy(node) = "This page is not updated, because too many pages are open on {node}.",
        "Cette page n’est pas actualisée, car trop de pages sont ouvertes sur {node}.";
    no_quorum[count](voters) = "The configuration cannot be changed now: {count} of {voters} voting nodes answers."
        | "The configuration cannot be changed now: {count} of {voters} voting nodes answer.",
        "La configuration ne peut pas être modifiée : {count} nœud votant sur {voters} répond."
        | "La configuration ne peut pas être modifiée : {count} nœuds votants sur {voters} répondent.";
    draft_restored = "Your unsaved changes were restored.", "Vos modifications non enregistrées ont été restaurées.";
    discard = "Discard the changes", "Abandonner les modifications";
    no_script = "Without JavaScript, this page is not updated.", "Sans JavaScript, cette page n’est pas actualisée.";
    refresh = "Refresh", "Actualiser";
    failed = "The request failed", "La demande a échoué";
    back = "Back to the overview", "Retour à l’accueil";
}
