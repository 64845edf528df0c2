#!/usr/bin/env bash
# Installs, upgrades, downgrades and removes the packages on Debian in QEMU (machine.sh), while a client outside checks the service.
# The RPM is installed with Debian's rpm: this tests its files and scripts, but not its dependencies.
#
#   test-packages.sh [bookworm.deb|trixie.deb|bookworm.rpm]...   without arguments, all three
#
#   BUILT=DIR   a release build of farmd and farmctl; without it, they are built
set -euo pipefail
cd "$(dirname "$0")/.."

# The current programs under an earlier version, because the farmd of 0.1.0 does not run on these kernels.
BEFORE=0.1.0
# A version that does not support the feature level of the cluster.
TOO_OLD=0.0.1
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
packages=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$packages"' EXIT

step() { printf '%s (%ds)\n' "$*" "$SECONDS"; }
die() { printf 'failed: %s\n' "$*" && exit 1; }
here() { timeout --foreground 10m scripts/machine.sh run 1 "$@"; }
# Not a function, so that it can be killed when it runs in the background.
client=(scripts/machine.sh client)

# The package managers, by format.
deb_install() { here dpkg --install "farm_$1-1_amd64.deb" >/dev/null; }
deb_remove() { here dpkg --remove farm >/dev/null; }
rpm_install() { here rpm --upgrade --oldpackage --nodeps --force-debian "farm-$1-1.x86_64.rpm"; }
rpm_remove() { here rpm --erase --force-debian farm; }

# The same files in both packages, where each distribution looks for them.
compare() {
    diff <(dpkg-deb --fsys-tarfile "$packages/farm_$version-1_amd64.deb" | tar -t | sed -n 's,^\./\(.*[^/]\)$,/\1,p' |
        sed 's,/doc/farm/copyright,/licenses/farm/LICENSE,; s,/vendor-completions/_,/site-functions/_,' | sort) \
        <(rpm -qp --queryformat '[%{FILEMODES:perms} %{FILENAMES}\n]' "$packages/farm-$version-1.x86_64.rpm" | sed -n 's/^-[^ ]* //p' | sort) ||
        die "the packages have different files"
}

# What Farm must not leave behind.
facts() {
    here sh -c 'systemctl list-units --all --plain --no-legend "farm*"; find /etc/systemd /usr/lib/systemd /usr/lib/sysctl.d /usr/share -name "*farm*"
        nft list tables; ip -brief address show dev lo; ip -details link show | grep -o "xdp[^ ]* "; ls /sys/fs/bpf
        grep -r . /proc/sys/net/ipv4/conf/*/arp_announce /proc/sys/net/ipv4/conf/*/arp_ignore /proc/sys/net/ipv6/conf/*/ndisc_notify
        pgrep --list-name "nginx|farm"; true'
}

# Checks that the machine is as it was before the installation.
left_nothing() {
    facts >"$work/after"
    diff "$work/fresh" "$work/after" || die "$1 leaves something behind"
}

# A page behind a virtual IP, on a cluster of one. Configured by hand, because `farmctl setup` measures the speed of the machine.
serve() {
    here sh -ec 'mkdir -p /etc/farm
        printf "%s\n" "name = \"node1\"" "[[address]]" "network = \"lan\"" "ip = \"192.0.2.11\"" "[interfaces]" \
            "service = [\"$(ls /sys/class/net | grep ^e)\"]" >/etc/farm/farmd.toml
        systemctl enable --quiet --now farmd farm-applications
        until [ -S /run/farm/farmd.sock ]; do sleep 0.2; done
        farmctl cluster init --name web --profile virtual
        farmctl module new pages --template nginx
        sed -i "s/^address = .*/address = \"192.0.2.100\"/" pages/module.toml
        farmctl module apply pages
        farmctl module start pages --wait' >/dev/null
    await_page
}

await_page() {
    local _
    for _ in {1..60}; do
        ! "${client[@]}" curl --silent --fail --max-time 2 --output /dev/null http://192.0.2.100/ || return 0
        sleep 1
    done
    die "the virtual IP is not served"
}

# One client keeps its connection, the other connects for each request.
start_clients() {
    local kind
    clients=()
    for kind in keep-alive close; do
        : >"$work/$kind"
        "${client[@]}" curl --silent --output /dev/null --rate 1/s --max-time 30 --header "Connection: $kind" \
            --write-out '%{stderr}%{http_code} %{num_connects} %{time_total}\n' 'http://192.0.2.100/?[1-900]' 2>>"$work/$kind" &
        clients+=($!)
    done
    await_requests
}

# Waits until each client has finished three more requests.
await_requests() {
    local kind count end=$((SECONDS + 100))
    for kind in keep-alive close; do
        count=$(($(wc -l <"$work/$kind") + 3))
        until [ "$(wc -l <"$work/$kind")" -ge "$count" ]; do
            [ "$SECONDS" -lt "$end" ] || die "the client with \"Connection: $kind\" has stopped"
            sleep 0.2
        done
    done
}

check_clients() {
    await_requests
    kill "${clients[@]}"
    wait "${clients[@]}" || true
    # The last line may be incomplete.
    sed -i '$d' "$work"/{keep-alive,close}
    ! grep -v '^200 ' "$work"/{keep-alive,close} || die "a request failed"
    [ "$(awk '{ n += $2 } END { print n }' "$work/keep-alive")" = 1 ] || die "a connection was cut"
    printf '    clients waited at most %s s\n' "$(cut -d ' ' -f 3 "$work"/{keep-alive,close} | sort -n | tail -n 1)"
}

application() { here pgrep --full '^nginx: master'; }
runs_installed_daemon() { here sh -c '[ "/proc/$(systemctl show --property=MainPID --value farmd)/exe" -ef /usr/bin/farmd ]'; }

# Installs another version while clients are served.
change() {
    local pid
    step "$1 to $2"
    pid=$(application)
    start_clients
    "${format}_install" "$2"
    check_clients
    [ "$(application)" = "$pid" ] || die "the application was restarted"
    runs_installed_daemon || die "the daemon was not replaced"
}

refused_downgrade() {
    step "refused downgrade"
    ! "${format}_install" "$TOO_OLD" >"$work/refused" 2>&1 || die "a farmd that could not start was installed"
    grep "the cluster uses feature level" "$work/refused" || die "the reason is missing: $(cat "$work/refused")"
    runs_installed_daemon || die "the program was replaced"
    await_page
}

first_installation() {
    step "installation of $BEFORE"
    facts >"$work/fresh"
    "${format}_install" "$BEFORE"
    ! here systemctl --quiet is-active farmd farm-applications || die "Farm was started without a configuration"
    ! here systemctl --quiet is-enabled farmd farm-applications || die "Farm was enabled without a configuration"
    [ "$(here cat /proc/sys/net/ipv4/conf/all/arp_ignore)" = 1 ] || die "the kernel settings were not applied"
    here ls /usr/share/man/man1/farmctl.1.gz /usr/share/man/man8/farmd.8.gz >/dev/null
}

removal() {
    step "removal"
    "${format}_remove"
    left_nothing "the removal"
    ! "${client[@]}" curl --silent --max-time 2 http://192.0.2.100/ || die "the virtual IP is still served"
    here ls /etc/farm/farmd.toml /var/lib/farm/log >/dev/null
    step "reinstallation"
    "${format}_install" "$version"
    await_page
}

purge() {
    step "purge, after the daemon was killed"
    here sh -ec 'mkdir -p /run/systemd/system/farmd.service.d
        printf "[Service]\nRestart=no\n" >/run/systemd/system/farmd.service.d/stay.conf
        systemctl daemon-reload
        systemctl kill --kill-whom=main --signal=KILL farmd
        rm -r /run/systemd/system/farmd.service.d
        nft list table inet farm >/dev/null
        ls /sys/fs/bpf/farm >/dev/null'
    here dpkg --purge farm
    left_nothing "the purge"
    here test ! -e /etc/farm -a ! -e /var/lib/farm || die "the purge leaves data behind"
}

clean_up() {
    [ $? = 0 ] || here journalctl --no-pager --lines 60 --unit 'farm*' | cut -c -300 || true
    kill $(jobs -p) 2>/dev/null || true
    scripts/machine.sh stop
}

# One case, in a subshell with its own machine and network.
try() {
    release=${1%.*} format=${1#*.} work=$packages/$1
    export FARM_MACHINES=$1-$$
    mkdir "$work"
    trap clean_up EXIT
    step "boot"
    scripts/machine.sh start 1 "$release"
    scripts/machine.sh copy 1 "$packages"/farm*."$format"
    first_installation
    serve
    change upgrade "$version"
    change downgrade "$BEFORE"
    refused_downgrade
    removal
    [ "$format" != deb ] || purge
    step "passed"
}

[ $# -gt 0 ] || set -- bookworm.deb trixie.deb bookworm.rpm
# The same build as in test-kernel.sh. That of packages.sh has other flags, and would compile everything again.
[ -n "${BUILT:-}" ] || cargo build --quiet --locked --release
export BUILT=${BUILT:-${CARGO_TARGET_DIR:-target}/release}
# A program that reports no feature level counts as level 1.
for program in farmd farmctl; do install -D /usr/bin/true "$packages/old/$program"; done
scripts/packages.sh "$packages" "$version=$BUILT" "$BEFORE=$BUILT" "$TOO_OLD=$packages/old"
compare
for case in "$@"; do scripts/machine.sh disk "${case%.*}"; done
declare -A tests
for case in "$@"; do
    (try "$case") > >(sed --unbuffered "s/^/$case: /") 2>&1 &
    tests[$case]=$!
done
failed=()
for case in "$@"; do wait "${tests[$case]}" || failed+=("$case"); done
[ "${#failed[@]}" = 0 ] || die "${failed[*]}"
