//! Every route of `/api/v1`. Roles and dry runs are those of the calls, which the daemon declares.

use axum::http::Method;
use farm_proto::Rpc;
use farm_proto::v1::ModuleAction;

use super::output::Json;
use super::route::{Call, Label, Route};
use super::{
    definitions, downloads, farm, login, long_actions, modules, openapi, operations, previews, streams,
};
use crate::client::rpc;

/// Defines `routes()` from rows of the form `METHOD PATH ID: CALLS [=> HANDLER] [, OPTION]…;`. The options are methods of
/// [`Route`]. Without a handler, the request and the response are the messages of the call.
macro_rules! routes {
    (@handler $call:ident) => {
        |call: Call, request| async move { rpc!(call.client, $call, request).map(Json::new) }
    };
    (@handler $call:ident $handler:path) => { $handler };
    ($(
        #[doc = $summary:literal]
        $method:ident $path:literal $id:ident: $call:ident $(+ $more:ident)* $(=> $handler:path)?
        $(, $option:ident($($argument:expr),*))*;
    )*) => {
        pub(super) fn routes(offers_dry_run: fn(Rpc) -> bool) -> Vec<Route> {
            vec![$({
                let calls = &[Rpc::$call $(, Rpc::$more)*];
                let label = Label { id: stringify!($id), summary: $summary, calls };
                Route::new(Method::$method, $path, label, offers_dry_run, routes!(@handler $call $($handler)?))
                    $(.$option($($argument),*))*
            }),*]
        }
    };
}

/// The fields of `ModuleControl` that only health checks use.
const CHECK_FIELDS: &[&str] = &["resource", "until_ms"];

routes! {
    /// Returns this description.
    GET "/openapi.json" describe_api: access_show => openapi::serve;

    /// Describes the caller.
    GET "/login" who_am_i: who_am_i;
    /// Logs in, and sets the cookie.
    POST "/login" log_in: login => login::log_in, require(&["name", "password"]);
    /// Logs out, and deletes the cookie.
    DELETE "/login" log_out: logout => login::log_out;
    /// Extends the login, as every change does.
    POST "/login/renewal" renew_login: login_renew => login::renew;
    /// Changes the password of the user who is logged in.
    PUT "/login/password" change_password: password_change => login::change_password, require(&["current", "password"]);
    /// Sets a password with the code of a password link, and logs in.
    POST "/login/password" choose_password: password_choose => login::choose_password, require(&["code", "password"]);
    /// Creates the first administrator with the set-up code, and logs in.
    POST "/setup" create_first_user: first_user => login::first_user, require(&["code", "name", "password"]);

    /// Returns the status of the farm.
    GET "/farm" show_farm: status;
    /// Creates a farm. Only the Unix socket allows this: use `farmctl cluster init`.
    POST "/farm" create_farm: init;
    /// Joins a farm. Only the Unix socket allows this: use `farmctl node join`.
    POST "/farm/join" join_farm: join, require(&["peer"]);
    /// Returns the set-up code. Only the Unix socket allows this: use `farmctl access setup-link`.
    GET "/setup" show_setup_code: setup_code;
    /// Changes the name or the timing profile.
    PATCH "/farm" set_farm: cluster_rename + profile_set => farm::set;
    /// Reports what would happen if a node or a room failed now.
    GET "/farm/survival" check_survival: cluster_check;
    /// Completes an upgrade. This cannot be undone.
    POST "/farm/finalize" finalize_farm: cluster_finalize;
    /// Replaces the shared secret by a key for each node. This cannot be undone.
    POST "/farm/secure" secure_farm: cluster_secure;
    /// Shows whether the farm can be read without a login.
    GET "/farm/access" show_access: access_show;
    /// Allows or forbids reading without a login.
    PUT "/farm/access" set_access: access_set, require(&["open"]);
    /// Returns the certificate of the farm's authority.
    GET "/farm/authority" show_authority: authority;
    /// Returns the tie-break.
    GET "/farm/tie-break" show_tie_break: status => farm::tie_break;
    /// Sets the tie-break, and runs its self-test.
    PUT "/farm/tie-break" set_tie_break: tie_break_set, require(&["kind", "routers"]);
    /// Removes the tie-break.
    DELETE "/farm/tie-break" remove_tie_break: tie_break_set, without(&["kind", "routers", "address", "start_alone_ms"]);
    /// Runs the self-test of the tie-break.
    POST "/farm/tie-break/rehearsal" test_tie_break: tie_break_rehearse;
    /// Suggests a router and an unused address for the tie-break.
    GET "/farm/tie-break/suggestion" suggest_tie_break: tie_break_suggest;
    /// Tries the ports between all nodes, and shows the commands that open them.
    GET "/farm/firewall" check_firewalls: firewall_check;
    /// Downloads a backup for `farmctl restore`. It contains the secrets of the modules.
    GET "/farm/backup" download_backup: backup => downloads::backup;
    /// Downloads the archive for support, as tar.gz.
    GET "/farm/support" download_support: collect => downloads::support;

    /// Creates an invitation with which one node can join through the answering server.
    POST "/invitations" invite: invite;
    /// Lists the servers and witnesses.
    GET "/servers" list_servers: status => farm::servers;
    /// Returns the status of a node.
    GET "/servers/{node}" show_server: status => farm::server;
    /// Changes the addresses or the room of a node.
    PATCH "/servers/{node}" set_server: node_set;
    /// Removes a node from the farm for good.
    DELETE "/servers/{node}" remove_server: leave + preview => long_actions::remove;
    /// Moves the clients of a server to the other servers.
    PUT "/servers/{node}/maintenance" begin_maintenance: maintenance_on + preview => previews::maintenance;
    /// Ends the maintenance.
    DELETE "/servers/{node}/maintenance" end_maintenance: maintenance_off;
    /// Restarts the daemon of a node, which keeps its clients.
    POST "/servers/{node}/restart" restart_server: node_restart => long_actions::restart_daemon;
    /// Opens the ports of Farm, or the services of a module, in firewalld or ufw.
    POST "/servers/{node}/firewall" open_firewall: firewall_open;
    /// Returns the packet counters. Send the request to that node.
    GET "/servers/{node}/counters" show_counters: counters => farm::counters;

    /// Shows the addresses, names and certificate of the answering node's console.
    GET "/console" show_console: console_show;
    /// Changes them. The node reverts the change after 60 seconds, unless it is confirmed.
    PATCH "/console" set_console: console_set;
    /// Keeps that change, and writes it to farmd.toml.
    POST "/console/confirmation" confirm_console: console_confirm;

    /// Lists the templates for modules.
    GET "/templates" list_templates: module_templates;
    /// Returns the files of a template.
    GET "/templates/{template}" show_template: module_template => definitions::template;

    /// Lists the modules with their states.
    GET "/modules" list_modules: status => modules::list;
    /// Returns the files of a module, and its ETag.
    GET "/modules/{module}" export_module: module_export => definitions::export, without(&["revision"]);
    /// Creates a module, or replaces all its files.
    PUT "/modules/{module}" apply_module: module_apply => definitions::apply,
        require(&["files"]), conditional(), body_limit(definitions::BODY_BYTES);
    /// Runs the health checks of a draft once on every server, and looks whether its ports are free.
    POST "/modules/{module}/probe" probe_module: module_probe => definitions::probe,
        require(&["files"]), body_limit(definitions::BODY_BYTES);
    /// Disables a systemd unit on the servers where the probe reports it, and probes again.
    POST "/modules/{module}/units/{unit}/disable" disable_unit: unit_disable => definitions::disable_unit,
        require(&["files"]), body_limit(definitions::BODY_BYTES);
    /// Converts a SafeKit module into the files of a module. Nothing is applied.
    POST "/imports/safekit" import_module: module_import => definitions::import,
        require(&["module"]), body_limit(definitions::BODY_BYTES);
    /// Sets the drain timeout.
    PATCH "/modules/{module}" set_module: module_set, require(&["drain_ms"]);
    /// Sets the hold time: how long a failed server may take to return with its connections.
    PUT "/modules/{module}/hold" set_hold: module_hold, require(&["hold_ms"]);
    /// Removes a stopped module.
    DELETE "/modules/{module}" remove_module: module_remove;
    /// Returns the shares of a module, and the state of its application on each server.
    GET "/modules/{module}/status" show_module: status => modules::status;
    /// Lists the stored revisions with their authors.
    GET "/modules/{module}/versions" list_versions: module_history;
    /// Returns the files of a revision.
    GET "/modules/{module}/versions/{revision}" export_version: module_export => definitions::export;
    /// Applies an earlier revision again.
    POST "/modules/{module}/rollback" roll_back_module: module_rollback => definitions::rollback;
    /// Starts the application.
    POST "/modules/{module}/start" start_module: module_control => long_actions::start,
        fix("action", ModuleAction::Start), without(CHECK_FIELDS), without(&["no_drain"]);
    /// Stops the application.
    POST "/modules/{module}/stop" stop_module: module_control + preview => long_actions::stop,
        fix("action", ModuleAction::Stop), without(CHECK_FIELDS), previewed();
    /// Restarts the application.
    POST "/modules/{module}/restart" restart_module: module_control + preview => long_actions::stop,
        fix("action", ModuleAction::Restart), without(CHECK_FIELDS), previewed();
    /// Drains and restarts the application on one server after the other. It stops at the first server that does not come up.
    POST "/modules/{module}/rolling-restart" restart_module_rolling: module_rolling_restart => long_actions::roll, without(&["cancel"]);
    /// Restarts no further server, or dismisses a rolling restart that has failed.
    DELETE "/modules/{module}/rolling-restart" cancel_rolling_restart: module_rolling_restart => modules::cancel_rolling_restart;
    /// Stops the module completely, and starts it again.
    POST "/modules/{module}/stopstart" stop_and_start_module: module_control + preview => long_actions::stop,
        fix("action", ModuleAction::Stopstart), without(CHECK_FIELDS), previewed();
    /// Moves the application of a mirror to its secondary, or a standby module to the best other server.
    POST "/modules/{module}/swap" swap_mirror: module_swap => long_actions::swap;
    /// Makes a server the primary of a mirror, if that loses no acknowledged write, or the active server of a standby module.
    POST "/modules/{module}/prim" set_primary: module_prim => long_actions::prim,
        require(&["node"]);
    /// Makes a server the primary of a mirror, even if its data is outdated. A dry run must come first.
    POST "/modules/{module}/force" force_primary: module_force => long_actions::force,
        require(&["node"]);
    /// Starts to compare both copies of a mirror. The status of the module has the progress and the result.
    POST "/modules/{module}/verify" verify_mirror: module_verify => long_actions::verify;
    /// Mounts the data of a mirror on its primary, without starting the application.
    POST "/modules/{module}/mount" mount_mirror: module_control => long_actions::start,
        fix("action", ModuleAction::Mount), without(CHECK_FIELDS), without(&["no_drain", "node"]);
    /// Ends that, and stops the module.
    POST "/modules/{module}/unmount" unmount_mirror: module_control => long_actions::start,
        fix("action", ModuleAction::Unmount), without(CHECK_FIELDS), without(&["no_drain", "node"]);
    /// Disables or enables a health check.
    PATCH "/modules/{module}/checks/{check}" set_check: module_control => modules::set_check, require(&["off"]);
    /// Sets the weight of one server.
    PUT "/modules/{module}/weights" set_weight: module_weight + preview => previews::weight,
        require(&["node", "weight"]);
    /// Sets the weights of several servers: all of them, or none.
    PATCH "/modules/{module}/weights" set_weights: module_weights + preview => previews::weights,
        require(&["weights"]);
    /// Adds a service to a module without files, and creates the module if necessary.
    POST "/modules/{module}/services" add_service: service_add => modules::add_service,
        require(&["vip"]);
    /// Removes a service from a module without files.
    DELETE "/modules/{module}/services" remove_service: service_remove => modules::remove_service,
        require(&["vip"]), without(&["criterion", "mode"]);
    /// Explains which server serves a client.
    GET "/modules/{module}/owner" explain_owner: explain => modules::owner, require(&["client"]);
    /// Streams the events of a module, from all nodes by default.
    GET "/modules/{module}/log" stream_module_log: events => streams::events, without(&["all"]);
    /// Streams the output of the scripts and the application on one server.
    GET "/modules/{module}/output" stream_module_output: module_applog => streams::output;

    /// Reports how far a long action has come. Any server can answer.
    GET "/operations/{id}" show_operation: status + watch => operations::show;
    /// Streams events.
    GET "/events" stream_events: events => streams::events;
    /// Streams the status of the farm, several times a second.
    GET "/live" stream_status: watch => streams::live;
    /// Returns the traffic of the last hour, day or month, for each module and server.
    GET "/history" show_history: history;
    /// Lists the incidents and the changes of the last 30 days, and the availability of each module.
    GET "/incidents" list_incidents: incidents;
    /// Explains an incident from the records of all nodes.
    GET "/incidents/latest" explain_incident: why;
    /// Runs the checks of `farmctl doctor`. Takes a few seconds.
    POST "/examinations" examine: doctor;
    /// Reports what an action would do to clients, and changes nothing.
    POST "/previews" preview: preview, require(&["action"]);
    /// Causes a failure on purpose, if the farm would survive it now.
    POST "/drills" start_drill: drill => long_actions::drill;
    /// Shows the notifications of the whole farm, without the password.
    GET "/notifications" show_notifications: notify_show;
    /// Replaces the notifications of the whole farm.
    PUT "/notifications" set_notifications: notify_set, require(&["settings"]);
    /// Removes them.
    DELETE "/notifications" remove_notifications: notify_set, without(&["settings", "password"]);
    /// Sends a test notification through every channel of the answering node.
    POST "/notifications/test" test_notifications: notify_test;

    /// Lists the users.
    GET "/users" list_users: user_list;
    /// Adds a user.
    POST "/users" add_user: user_add, require(&["name", "role", "password"]);
    /// Adds a user, or gives an existing one this role and password. It can be repeated.
    PUT "/users/{name}" put_user: user_put, require(&["role", "password"]);
    /// Changes the role or the password of a user.
    PATCH "/users/{name}" set_user: user_set;
    /// Creates a link with which the user chooses a password. With a role, it adds the user.
    POST "/users/{name}/password-link" create_password_link: password_link;
    /// Removes a user.
    DELETE "/users/{name}" remove_user: user_remove;
    /// Lists the API tokens, without their values.
    GET "/tokens" list_tokens: token_list;
    /// Creates an API token. Its value is shown only once.
    POST "/tokens" create_token: token_create, require(&["name", "role"]);
    /// Revokes an API token.
    DELETE "/tokens/{name}" revoke_token: token_revoke;
}
