//! The table of troubles: what the operator, the application or a host does, and by which codes Farm may name it.

use farm_lab::{Fault, Place};

use super::site::{Act, Site};
use Act::{At, Call, Desk, Firewall, Server, Start};
use Nature::{Failure, Harmless, Minor, Mistake, Withdrawal};
use Scope::{Each, Farm, One, Others};

/// What a trouble means for the judge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nature {
    /// Nothing fails, and every server keeps serving.
    Harmless,
    /// An operator takes servers out of service on purpose.
    Withdrawal,
    /// An operator leaves no server for the clients, and did not mean to. One command cures that.
    Mistake,
    /// A failure that Farm repairs by itself, or that affects no client.
    Minor,
    /// A failure that lasts until an operator repairs it.
    Failure,
}

/// The servers that a trouble strikes, given the node that the seed has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// That node.
    One,
    /// Each of the other nodes.
    Others,
    /// Each node.
    Each,
    /// The whole farm, with one action.
    Farm,
}

/// A row of the table.
pub struct Trouble {
    pub name: &'static str,
    pub nature: Nature,
    pub scopes: &'static [Scope],
    /// Each of these names it: the code of a condition, of an event, or of a sentence in either.
    pub codes: &'static [&'static [&'static str]],
    pub act: Act,
}

const fn row(
    name: &'static str,
    nature: Nature,
    scopes: &'static [Scope],
    codes: &'static [&'static [&'static str]],
    act: Act,
) -> Trouble {
    Trouble { name, nature, scopes, codes, act }
}

/// Codes that say what followed, and not why. The judge reads past them.
pub const CONSEQUENCES: &[&str] = &[
    "application_starting",
    "buckets_activated",
    "buckets_moved",
    "change_open",
    "clients_reset",
    "clients_unserved",
    "electors_changed",
    "electors_changing",
    "lease_lost",
    "module_closed",
    "module_opened",
    "module_state",
    "no_lease",
    "no_owner",
    "node_learner",
    "not_redundant",
    "not_served",
    "service_resumed",
    "service_stopped",
    "unsteady",
];

const MAINTENANCE: &[&str] = &["node_maintenance", "maintenance_on", "obstacle_maintenance"];
pub const STOPPED: &[&str] = &["module_closing", "application_stopping", "is_stopped", "obstacle_not_up"];
const WEIGHT: &[&str] = &["weight_set", "unowned_weightless", "obstacle_weight"];
const CRASHED: &[&str] = &["process_down", "application_stopped"];
const NO_START: &[&str] = &["script_failed", "script_error", "script_exited", "application_stopped"];
const CHECK: &[&str] = &["check_down", "resource_down", "not_healthy", "application_stopped"];
const FILTER: &[&str] = &["filter_lost", "no_filter"];
const SILENT: &[&str] = &["node_silent", "no_leader", "quorum_lost", "obstacle_unreachable"];
const NO_LEASE: &[&str] = &["node_idle", "no_lease", "lease_lost"];
const UNREACHED: &[&str] = &["node_unreached", "service_network_down", "link_changed"];
const NO_LISTENER: &[&str] = &["no_listener"];
pub const NO_ROUTE: &[&str] = &["no_route_back"];
pub const CLIENTS_FAIL: &[&str] = &["connections_failing", "connections_retried", "port_blocked"];

const ANY: &[Scope] = &[One, Others, Each];
const SOME: &[Scope] = &[One, Others];
const RESET_WEIGHTS: &str = "farmctl module weights $MODULE node1=100 node2=100 node3=100";

/// The operator's actions and mistakes. Every repair ends with the start of all daemons and of the module.
pub const OPERATOR: &[Trouble] = &[
    row(
        "maintenance begins",
        Withdrawal,
        SOME,
        &[MAINTENANCE],
        // The next step may have ended it already, so the repair is repeated until it is refused.
        Desk(
            "farmctl node maintenance on $NODE",
            "farmctl node maintenance off $NODE --json 2>&1 | grep -q no_maintenance",
        ),
    ),
    row(
        "the module is stopped",
        Withdrawal,
        ANY,
        &[STOPPED],
        Desk("farmctl module stop $MODULE --node $NODE", ""),
    ),
    row(
        "the weight is set to 0",
        Withdrawal,
        SOME,
        &[WEIGHT],
        Desk("farmctl module weight $MODULE $NODE 0", RESET_WEIGHTS),
    ),
    row(
        "the daemon is stopped",
        Withdrawal,
        &[One],
        &[&["node_away", "obstacle_daemon"]],
        Act::Lab(Fault::Terminate),
    ),
    row(
        "the weight is doubled",
        Harmless,
        &[One],
        &[WEIGHT],
        Desk("farmctl module weight $MODULE $NODE 200", RESET_WEIGHTS),
    ),
    row(
        "the daemon is restarted",
        Harmless,
        &[One],
        &[&["restart_begun", "node_restarting"]],
        Desk("farmctl node restart $NODE", ""),
    ),
    row(
        "the module is restarted",
        Harmless,
        &[One],
        &[STOPPED],
        Desk("farmctl module restart $MODULE --node $NODE", ""),
    ),
    row(
        "the health check is disabled",
        Harmless,
        &[Farm],
        &[&["check_off"]],
        Desk("farmctl checker off $MODULE http.page", "farmctl checker on $MODULE http.page"),
    ),
    row(
        "all weights are set to 0",
        Mistake,
        &[Farm],
        &[WEIGHT],
        Desk("farmctl module weights $MODULE node1=0 node2=0 node3=0", RESET_WEIGHTS),
    ),
    row(
        "the module is stopped on the only server with a weight",
        Mistake,
        &[Farm],
        &[WEIGHT, STOPPED],
        Desk(
            "for other in $OTHERS; do farmctl module weight $MODULE $other 0; done
             farmctl module stop $MODULE --node $NODE --no-drain",
            RESET_WEIGHTS,
        ),
    ),
    row(
        "a revision that cannot start is deployed",
        Failure,
        &[Farm],
        &[NO_START, STOPPED, &["module_applied"]],
        Desk(
            "sed -i '2a exit 3' $APP/bin/start_both; farmctl module apply $APP
             farmctl module restart $MODULE --no-drain",
            "sed -i '/^exit 3$/d' $APP/bin/start_both; farmctl module apply $APP",
        ),
    ),
    row(
        "a revision moves the application and its check to another port than the service",
        Failure,
        &[Farm],
        &[NO_LISTENER, &["module_applied", "check_down"]],
        Desk(
            "sed -i \"/^port/!s/$PORT/9999/\" $APP/module.toml; farmctl module apply $APP",
            "sed -i s/9999/$PORT/ $APP/module.toml; farmctl module apply $APP",
        ),
    ),
    row(
        "the address of the server is changed",
        Failure,
        &[One],
        &[SILENT, UNREACHED, &["address_missing"]],
        Server(
            "ip addr del $ADDRESS/24 dev eth0; ip addr add 10.77.0.40/24 dev eth0
             ip route replace default via $ROUTER",
            "ip addr flush dev eth0 to 10.77.0.40/32; ip addr replace $ADDRESS/24 dev eth0
             ip route replace default via $ROUTER",
        ),
    ),
    row("the firewall is flushed", Minor, &[One, Each], &[FILTER, NO_LEASE], Server("nft flush ruleset", "")),
    row(
        "the filter is detached",
        Minor,
        &[One],
        &[FILTER, NO_LEASE],
        Call(Site::detach_filter, Site::nothing),
    ),
    row(
        "the virtual IP is deleted",
        Minor,
        &[One, Each],
        &[&["address_restored", "address_not_restored"], UNREACHED],
        Server("ip addr flush dev lo to $VIP/32", ""),
    ),
];

/// The faults of the application. A [`Start`] begins with a crash, so the crash may be named too.
pub const APPLICATION: &[Trouble] = &[
    row("the application crashes", Minor, ANY, &[CRASHED], Call(Site::crash, Site::nothing)),
    row("the application hangs", Minor, ANY, &[CHECK, &["accept_queue_full"]], Call(Site::hang, Site::crash)),
    // It needs no restart as a repair. That would be a third trouble, and blur the end of the other one.
    row(
        "the application restarts slowly",
        Minor,
        ANY,
        &[CRASHED],
        Call(|site, node| site.restart_with(node, "sleep 4"), Site::forget_override),
    ),
    row(
        "the application loses its scripts",
        Minor,
        &[One, Each],
        &[CRASHED, NO_START, &["module_unusable", "keeper_failed"]],
        Call(Site::delete_scripts, Site::nothing),
    ),
    row("the application cannot start", Failure, ANY, &[CRASHED, NO_START], Start("exit 3")),
    row("the application is not installed", Failure, ANY, &[CRASHED, NO_START], Start("exec no-such-server")),
    row(
        "the start of the application hangs",
        Failure,
        ANY,
        &[CRASHED, &["application_starting", "starting_on"]],
        Start("while [ -e $OVERRIDE ]; do sleep 1; done"),
    ),
    row(
        "the application crashes after each start",
        Failure,
        SOME,
        &[CRASHED],
        Start("busybox httpd -f -p $PORT -h $FARM_VAR/www & (sleep 1; kill $!) & exit 0"),
    ),
    row(
        "the application listens on 127.0.0.1 only",
        Failure,
        ANY,
        &[NO_LISTENER, &["process_down"]],
        Start("LISTEN=127.0.0.1:$PORT"),
    ),
    row(
        "the application listens on another port",
        Failure,
        ANY,
        &[CRASHED, CHECK, NO_LISTENER],
        Start("LISTEN=9998"),
    ),
    row(
        "the application answers with errors",
        Failure,
        ANY,
        &[CRASHED, CHECK],
        Start("rm $FARM_VAR/www/index.html"),
    ),
    row(
        "another program takes the port",
        Failure,
        SOME,
        &[CRASHED, NO_START],
        Call(Site::take_port, Site::release_ports),
    ),
];

/// The faults of hosts and of the network, and traffic that must cause no alarm.
pub const HOST: &[Trouble] = &[
    row("the cable is pulled", Failure, SOME, &[SILENT, UNREACHED], Act::Lab(Fault::Cut)),
    row("the power fails", Failure, SOME, &[SILENT], Act::Lab(Fault::PowerOff)),
    row("the daemon is killed", Failure, SOME, &[SILENT], Act::Lab(Fault::Kill)),
    row("the daemon is frozen", Failure, &[One], &[SILENT, NO_LEASE], Act::Lab(Fault::Freeze)),
    row("the daemon is starved for a while", Minor, &[One], &[SILENT, NO_LEASE], Call(Site::starve, Site::nothing)),
    row("the carrier flaps for a while", Minor, &[One], &[SILENT, NO_LEASE, UNREACHED], Call(Site::flap, Site::nothing)),
    row("the disk is full", Failure, &[One], &[&["disk_full", "disk_low"]], Call(Site::fill_disk, Site::free_disk)),
    row(
        "the switch drops all frames and keeps the carrier",
        Failure,
        &[One],
        &[SILENT, UNREACHED],
        Call(|site, node| site.farm.silence(node), |site, node| site.farm.heal(node)),
    ),
    row(
        "the switch drops the frames to the router",
        Failure,
        &[One, Each],
        &[NO_ROUTE, CLIENTS_FAIL, UNREACHED],
        Call(|site, node| site.farm.block(&[(node, Place::Router)]), |site, node| site.farm.heal(node)),
    ),
    row(
        "the switch checks addresses",
        Failure,
        &[Each],
        &[&["forwarding_blocked", "arp_blocked"], UNREACHED],
        At(
            Place::Switch,
            "nft 'add table bridge ports; add chain bridge ports shut { type filter hook forward priority 0; }'
             nft \"add rule bridge ports shut iifname $NODE ip saddr != { $ADDRESS, $VIP } drop\"
             nft add rule bridge ports shut oifname $NODE ether daddr != $MAC ip daddr $VIP drop",
            "nft 'add table bridge ports; delete table bridge ports'",
        ),
    ),
    row(
        "the switch fails",
        Failure,
        &[Farm],
        &[SILENT, UNREACHED],
        At(Place::Switch, "ip link set dev lan down", "ip link set dev lan up"),
    ),
    row("the firewall drops the service's port", Failure, ANY, &[CLIENTS_FAIL], Firewall("input", "iifname eth0 tcp dport $PORT drop")),
    row(
        "the firewall rejects the service's port",
        Failure,
        ANY,
        &[CLIENTS_FAIL],
        Firewall("input", "iifname eth0 tcp dport $PORT reject with tcp reset"),
    ),
    row("the firewall drops the answers", Failure, ANY, &[CLIENTS_FAIL], Firewall("output", "oifname eth0 tcp sport $PORT drop")),
    row(
        "the firewall drops the virtual IP",
        Failure,
        ANY,
        &[CLIENTS_FAIL, UNREACHED],
        Firewall("input", "iifname eth0 ip daddr $VIP drop"),
    ),
    row("the firewall drops leases", Failure, &[One], &[SILENT, NO_LEASE], Firewall("input", "udp dport 7601 drop")),
    row("the firewall drops the log", Minor, &[One], &[&["peer_port_closed"]], Firewall("input", "tcp dport 7601 drop")),
    row(
        "the default route is lost",
        Failure,
        ANY,
        &[NO_ROUTE],
        Server("ip route del default", "ip route replace default via $ROUTER"),
    ),
    row(
        "another host takes the virtual IP",
        Failure,
        &[Farm],
        &[&["vip_duplicate"]],
        At(Place::Router, "ip addr add $VIP/32 dev eth0", "ip addr flush dev eth0 to $VIP/32"),
    ),
    row("SYNs with forged sources arrive", Harmless, &[Farm], &[], Call(Site::flood, Site::stop_syns)),
    row("one client never completes a connection", Harmless, &[Farm], &[], Call(Site::stammer, Site::stop_syns)),
    row("the ports are scanned", Harmless, &[Farm], &[], Call(Site::scan, Site::stop_syns)),
];
