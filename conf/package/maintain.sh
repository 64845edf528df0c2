# What the packages do besides placing files. scripts/packages.sh writes these functions into each of their scripts.

FARMD=/etc/farm/farmd.toml
WITNESS=/etc/farm/witness.toml

say() { echo "farm: $*" >&2; }

# In a chroot nothing runs that could be started or stopped.
has_systemd() { [ -d /run/systemd/system ]; }

is_active() { systemctl --quiet is-active "$1"; }

# Only the settings of 99-farm-sysctl.conf, as the files of this machine say now.
apply_settings() {
    /usr/lib/systemd/systemd-sysctl --prefix=net.ipv4.conf.all.arp_announce --prefix=net.ipv4.conf.all.arp_ignore \
        --prefix=net.ipv4.tcp_syncookies || true
}

# The feature level that the cluster uses; nothing if no daemon answers.
level() { farmctl cluster status --json 2>/dev/null | grep -o '"feature_level": *[0-9]*' | head -n 1 | tr -cd 0-9; }

# Before an upgrade or a downgrade. $1 is the feature level that the new version knows. A cluster never goes back to a lower
# one, so that a farmd that does not know the level in use could not start again.
check_level() {
    level=$(level)
    [ "${level:-0}" -le "$1" ] || {
        say "not installed: the cluster uses feature level $level, but this version supports only level $1. Install a newer version."
        exit 1
    }
}

has_selinux() { [ -e /etc/selinux/config ] && command -v semodule >/dev/null; }

# Keeps restorecon out of the volumes of mirrors. Building the policy takes seconds, so this is done once.
add_policy() {
    has_selinux || return 0
    semodule --list-modules 2>/dev/null | grep -qw farm || semodule --install /usr/share/farm/farm.cil ||
        say "the SELinux module was not installed. Before you use a mirror, run: farmctl doctor"
}

# After the first installation. Without a configuration nothing is started.
installed() {
    add_policy
    has_systemd || return 0
    systemctl daemon-reload
    apply_settings
    if [ -e "$FARMD" ]; then
        start farmd farm-applications
    elif [ -e "$WITNESS" ]; then
        start farm-witness
    else
        say "to create a cluster, run: farmctl setup"
        say "to join one, run farmctl node invite on one of its servers, and paste the result here"
    fi
}

start() {
    systemctl --quiet enable "$@"
    systemctl start "$@" || say "$1 did not start. See: journalctl --unit $1"
}

# After an upgrade or a downgrade. Applications are left alone.
upgraded() {
    add_policy
    has_systemd || return 0
    systemctl daemon-reload
    apply_settings
    for unit in farmd farm-witness; do
        ! is_active "$unit" || replace "$unit"
    done
}

# The filter keeps running while the daemon is replaced. If that fails, the unit is restarted, which moves its clients to other
# nodes, unless the new program would not start.
replace() {
    tries=60
    while status=0 && said=$(farmctl node restart 2>&1) || status=$?; [ "$status" -ne 0 ]; do
        case $said in
        # Another node is being upgraded.
        *restart_open*) [ "$tries" -gt 0 ] && tries=$((tries - 1)) && sleep 1 && continue ;;
        esac
        break
    done
    [ "$status" -ne 0 ] || return 0
    say "cannot replace the running daemon: $said"
    if said=$(would_start "$1" 2>&1); then
        say "restarting $1 instead"
        systemctl restart "$1" || say "$1 did not start. See: journalctl --unit $1"
    else
        say "$said"
        say "$1 still runs the previous version. Fix the cause, then run: farmctl node restart"
    fi
}

would_start() {
    level=$(level)
    case $1 in
    farmd) farmd --check --needs-level "${level:-0}" ;;
    farm-witness) farmd --role witness --config "$WITNESS" --check --needs-level "${level:-0}" ;;
    esac
}

has_applications() {
    grep -qs 'populated 1' /sys/fs/cgroup/system.slice/farm-modules.service/modules/cgroup.events
}

# Before the removal: first the applications, when their connections have ended, then the daemon, when it has handed its
# clients over.
stopped() {
    has_systemd || return 0
    # Only a daemon can stop applications. One that has died is started for that; it needs a moment to find them.
    if ! is_active farmd && has_applications; then
        systemctl start farmd || true
        tries=30
        while has_applications && [ "$tries" -gt 0 ]; do
            farmctl node shutdown >/dev/null 2>&1 || true
            tries=$((tries - 1))
            sleep 1
        done
    fi
    if is_active farmd && ! is_active farm-applications; then
        farmctl node shutdown >/dev/null || true
    fi
    systemctl --quiet disable farm-applications farmd farm-witness
    systemctl stop farm-applications || say "not every application was stopped. See: journalctl --unit farm-applications"
    systemctl stop farmd farm-witness
    # A daemon that was killed leaves its filter, which keeps the virtual IPs closed.
    farmd cleanup || true
    # The process that keeps the control group of the applications.
    keeper=$(systemctl show --property=MainPID --value farm-modules)
    [ "${keeper:-0}" -eq 0 ] || kill "$keeper" || true
}

# After the removal. /etc/farm and /var/lib/farm stay.
removed() {
    ! has_selinux || semodule --remove farm 2>/dev/null || true
    has_systemd || return 0
    systemctl daemon-reload
    systemctl reset-failed 'farm*' 2>/dev/null || true
    # The kernel's defaults, unless another file of this machine says something else.
    for setting in arp_announce arp_ignore; do
        echo 0 2>/dev/null >"/proc/sys/net/ipv4/conf/all/$setting" || true
    done
    apply_settings
}

# The volumes of mirrors stay, because they hold the data of applications, and may still be mounted.
purged() {
    rm -rf /etc/farm /run/farm /var/lib/private/farm
    set -- /var/lib/farm/mirror/*/*/*.img
    if [ ! -e "$1" ]; then
        rm -rf --one-file-system /var/lib/farm
        return
    fi
    find /var/lib/farm/ -mindepth 1 -maxdepth 1 ! -name mirror -exec rm -rf {} +
    say "the data of mirror modules is kept in /var/lib/farm/mirror. To read it: mount -t ext4 -o loop,ro $1 /mnt"
}
