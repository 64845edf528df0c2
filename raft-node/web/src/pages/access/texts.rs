//! The texts about users, tokens and access.

crate::language::texts! {
    title = "Settings", "Paramètres";
    name = "Name", "Nom";
    role = "Role", "Rôle";
    monitor = "Monitor", "Supervision";
    monitor_about = "Sees states, events and logs.", "Consulte les états, les événements et les journaux.";
    control = "Control", "Exploitation";
    control_about = "Also starts and stops modules, maintenance and drills.",
        "Peut aussi démarrer et arrêter les modules, lancer des maintenances et des exercices.";
    admin = "Administrator", "Administrateur";
    admin_about = "Changes everything, including scripts. This amounts to root on every server.",
        "Peut tout modifier, y compris les scripts. Cela équivaut à un accès root sur chaque serveur.";

    own_password = "Your password", "Votre mot de passe";
    current_password = "Current password", "Mot de passe actuel";
    new_password = "New password", "Nouveau mot de passe";
    repeated_password = "Repeat the new password", "Répétez le nouveau mot de passe";
    password_hint = "At least 10 characters.", "Au moins 10 caractères.";
    wrong_password = "This is not your current password.", "Ce n’est pas votre mot de passe actuel.";
    passwords_differ = "The two passwords differ.", "Les deux mots de passe ne correspondent pas.";
    change_password = "Change the password", "Changer le mot de passe";
    password_changed = "Your password was changed. Your other logins have ended.",
        "Votre mot de passe a été changé. Vos autres sessions ont pris fin.";

    users = "Users", "Utilisateurs";
    new_user = "New user", "Nouvel utilisateur";
    user_name = "User name", "Nom d’utilisateur";
    name_hint = "Letters a–z, digits and . _ - @", "Lettres a–z, chiffres et . _ - @";
    first_password = "Initial password", "Mot de passe initial";
    first_password_hint = "Leave it empty to get a link with which the user chooses one.", "Laissez vide pour obtenir un lien avec lequel l’utilisateur en choisit un.";
    link_about(user) = "With a link, {user} can choose a new password. The current one works until then.",
        "Un lien permet à {user} de choisir un nouveau mot de passe. L’actuel reste valable d’ici là.";
    create_link = "Create a password link", "Créer un lien de mot de passe";
    send_link(user) = "Send this link only to {user}.", "N’envoyez ce lien qu’à {user}.";
    link_valid = "It works once. To revoke it, set a password. It expires:", "Il ne sert qu’une fois. Pour le révoquer, définissez un mot de passe. Expiration :";
    choose_password = "Choose your password", "Choisissez votre mot de passe";
    link_code = "Code", "Code";
    link_code_hint = "If this field is empty, paste the link that you received.", "Si ce champ est vide, collez-y le lien que vous avez reçu.";
    save_and_log_in = "Save and log in", "Enregistrer et se connecter";
    add_user = "Add the user", "Ajouter l’utilisateur";
    own_account = "This is your own account. If you lower its role or remove it, you cannot undo that.",
        "Il s’agit de votre propre compte. Si vous abaissez son rôle ou le supprimez, vous ne pourrez pas revenir en arrière.";
    reset_hint = "Leave it empty to keep the password. A new one needs at least 10 characters, and ends the user’s logins.",
        "Laissez vide pour conserver le mot de passe. Un nouveau mot de passe doit comporter au moins 10 caractères et met fin aux sessions de l’utilisateur.";
    save = "Save", "Enregistrer";
    saved = "Saved", "Enregistré";
    if_removed(user) = "Removing {user} ends their logins at once. Tokens that this user has created stay valid.",
        "La suppression déconnecte aussitôt {user}. Les jetons créés par cet utilisateur restent valables.";
    remove(user) = "Remove {user}", "Supprimer {user}";

    tokens = "API tokens", "Jetons d’API";
    tokens_about = "Scripts and Prometheus send a token instead of a password: `Authorization: Bearer TOKEN`",
        "Les scripts et Prometheus envoient un jeton au lieu d’un mot de passe : `Authorization: Bearer JETON`";
    api_description = "Description of all calls (OpenAPI)", "Description de tous les appels (OpenAPI)";
    token_name = "Name of the token", "Nom du jeton";
    token_role = "Role of the token", "Rôle du jeton";
    valid_for = "Valid for", "Durée de validité";
    create_token = "Create the token", "Créer le jeton";
    shown_once(token) = "Copy the token {token} now. It is shown only once.",
        "Copiez le jeton {token} maintenant. Il n’est affiché qu’une fois.";
    expires = "Expires", "Expiration";
    expired = "Expired", "Expiré";
    revoke = "Revoke", "Révoquer";
    if_revoked = "Programs that use it lose access at once.", "Les programmes qui l’utilisent perdent aussitôt l’accès.";
    revoke_now = "Revoke for good", "Révoquer définitivement";

    reading = "Access without a login", "Accès sans connexion";
    is_open = "Open: everyone on the network can read states, events and metrics.",
        "Ouvert : toute personne sur le réseau peut consulter les états, les événements et les métriques.";
    is_closed = "Closed: everything except health checks needs a login or a token.",
        "Fermé : tout, sauf les contrôles de santé, exige une connexion ou un jeton.";
    if_closed = "Give Prometheus and your scripts their tokens first, or they stop working.",
        "Donnez d’abord leurs jetons à Prometheus et à vos scripts, sinon ils cesseront de fonctionner.";
    if_opened = "If you allow it, everyone on the network can read states, metrics and events, which include user names. Changes still need a login.",
        "Si vous l’autorisez, toute personne sur le réseau peut consulter les états, les métriques et les événements, où figurent des noms d’utilisateur. Les modifications exigent toujours une connexion.";
    open = "Allow reading without a login", "Autoriser la consultation sans connexion";
    close = "Require a login", "Exiger une connexion";
    overridden(node, open) = "This setting does not apply to {node}, because its farmd.toml has `[http] open = {open}`.",
        "Ce paramètre ne s’applique pas à {node}, car son farmd.toml contient `[http] open = {open}`.";

    authority = "Certificate authority", "Autorité de certification";
    authority_about = "Import this certificate into your browser as a trusted authority to end its warnings. It covers all servers, and only their names and networks.",
        "Importez ce certificat dans votre navigateur comme autorité de confiance pour supprimer ses avertissements. Il couvre tous les serveurs, et seulement leurs noms et leurs réseaux.";
    authority_check = "If you do not trust the network, get it on a server instead: `farmctl access certificate`",
        "Si le réseau n’est pas sûr, obtenez-le plutôt sur un serveur : `farmctl access certificate`";
    download = "Download the certificate", "Télécharger le certificat";
}
