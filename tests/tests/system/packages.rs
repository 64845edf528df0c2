//! The packages are installed, upgraded, downgraded and removed in a guest, while clients use the service. They contain the
//! optimized programs from `BUILT`, or else from `make build`. The upgrade begins with the packages of the latest release.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use farm_lab::machine::{Guest, Machine, eventually};
use farm_lab::{FIRST_VIP, Lab, LabName, Place, Spec};
use farm_tests::builds::{CURRENT, RELEASED, optimised};

use crate::in_checkout;

/// Its programs report no feature level, which counts as level 1.
const TOO_OLD: &str = "0.0.1";
/// Prints what Farm must not leave behind.
const TRACES: &str = r#"set +e; systemctl list-units --all --plain --no-legend "farm*"
    find /etc/systemd /usr/lib/systemd /usr/lib/sysctl.d /usr/share -name "*farm*"
    nft list tables; ip -brief address show dev lo; ip -details link show | grep -o "xdp[^ ]* "; ls /sys/fs/bpf
    cd /proc/sys/net; grep -r . ipv4/conf/*/arp_announce ipv4/conf/*/arp_ignore ipv6/conf/*/ndisc_notify
    pgrep --list-name "nginx|farm"; true"#;
const RUNS_INSTALLED_DAEMON: &str =
    "[ /proc/$(systemctl show --property=MainPID --value farmd)/exe -ef /usr/bin/farmd ]";

/// The commands of a package manager. `$V` is the version.
#[derive(PartialEq)]
struct Manager {
    install: &'static str,
    remove: &'static str,
}

const DPKG: Manager = Manager { install: "dpkg --install farm_$V-1_amd64.deb", remove: "dpkg --remove farm" };
/// Debian's rpm tests the files and scripts of the package, but not its dependencies.
const RPM: Manager = Manager {
    install: "rpm --upgrade --oldpackage --nodeps --force-debian farm-$V-1.x86_64.rpm",
    remove: "rpm --erase --force-debian farm",
};

#[test]
#[ignore = "slow"]
fn deb_on_debian_12() -> Result<()> {
    life_cycle("bookworm", &DPKG)
}

#[test]
#[ignore = "slow"]
fn deb_on_debian_13() -> Result<()> {
    life_cycle("trixie", &DPKG)
}

#[test]
#[ignore = "slow"]
fn rpm_on_debian_12() -> Result<()> {
    life_cycle("bookworm", &RPM)
}

fn life_cycle(release: &str, manager: &Manager) -> Result<()> {
    let _turn = crate::take_turn();
    let lab = Lab::build(Spec::new(LabName::unique("package")?, 1))?;
    let image = in_checkout(&format!("scripts/guest-disk.sh {release}"))?;
    let guest = Guest::new(&lab, Place::Node(1), Path::new(&image))?;
    let packages = build(&lab.directory(Place::Client)?)?;
    guest.power_on()?;
    guest.feed("tar -xi", packages)?;
    lab.namespace(Place::Client).run(|| steps(&guest, manager)).inspect_err(|_| {
        println!("{}", guest.run("journalctl --lines 60 --unit 'farm*'").unwrap_or_default());
    })
}

fn steps(guest: &Guest, manager: &Manager) -> Result<()> {
    let install = |version| format!("V={version} && {}", manager.install);
    let fresh = guest.run(TRACES)?;
    guest.run(&install(RELEASED))?;
    serve(guest)?;

    let application = || guest.run("pgrep --full '^nginx: master'");
    let before = application()?;
    for version in [CURRENT, RELEASED, CURRENT] {
        without_failed_requests(|| guest.run(&install(version)))?;
        assert_eq!(application()?, before);
        assert_eq!(guest.run("dpkg --configure --pending 2>&1")?, "", "the hook of dpkg, with {version}");
        guest.run(RUNS_INSTALLED_DAEMON)?;
    }
    guest.run("farmctl cluster finalize")?;
    for version in [RELEASED, TOO_OLD] {
        let refusal = guest.refusal(&install(version))?;
        ensure!(refusal.contains("the cluster uses feature level"), "{refusal}");
    }
    guest.run(RUNS_INSTALLED_DAEMON)?;
    await_page()?;

    guest.run(manager.remove)?;
    assert_eq!(guest.run(TRACES)?, fresh);
    ensure!(connect(Duration::from_secs(2)).is_err(), "the virtual IP is still served");
    guest.run("ls /etc/farm/farmd.toml /var/lib/farm/log")?;
    guest.run(&install(CURRENT))?;
    await_page()?;
    if *manager == DPKG {
        purge_after_a_crash(guest)?;
    } else {
        guest.run(&format!("{}; rm -r /etc/farm /var/lib/farm", manager.remove))?;
    }
    assert_eq!(guest.run(TRACES)?, fresh);

    guest.run(&install(CURRENT))?;
    guest.refusal("systemctl is-active farmd farm-applications")?;
    guest.refusal("systemctl is-enabled farmd farm-applications")?;
    assert_eq!(guest.run("cat /proc/sys/net/ipv4/conf/all/arp_ignore")?, "1\n");
    guest.run("ls /usr/share/man/man1/farmctl.1.gz /usr/share/man/man8/farmd.8.gz")?;
    Ok(())
}

/// Builds both packages in each version, checks that they have the same files, and returns them as a tar archive.
fn build(directory: &Path) -> Result<File> {
    in_checkout(&format!(
        r#"out='{}'; export BUILT='{}'
        for program in farmd farmctl; do install -D /usr/bin/true "$out/old/$program"; done
        scripts/packages.sh "$out" "{CURRENT}=$BUILT" "{TOO_OLD}=$out/old"
        released=$(scripts/released.sh); cp "$released"/*.deb "$released"/*.rpm "$out"
        cd "$out"; tar -cf packages.tar *.deb *.rpm
        diff <(dpkg-deb --fsys-tarfile farm_{CURRENT}-*.deb | tar -t | sed -n 's,^\./\(.*[^/]\)$,/\1,p' |
            sed '/dpkg.cfg.d/d; s,/doc/farm/copyright,/licenses/farm/LICENSE,; s,/vendor-completions/_,/site-functions/_,' | sort) \
            <(rpm -qp --queryformat '[%{{FILEMODES:perms}} %{{FILENAMES}}\n]' farm-{CURRENT}-*.rpm | sed -n 's/^-[^ ]* //p' | sort) >&2"#,
        directory.display(),
        optimised()?.display()
    ))?;
    Ok(File::open(directory.join("packages.tar"))?)
}

/// A page behind the virtual IP, on a cluster of one.
fn serve(guest: &Guest) -> Result<()> {
    guest.configure()?;
    guest.run(&format!(
        "systemctl enable --now farmd farm-applications
        until [ -S /run/farm/farmd.sock ]; do sleep 0.2; done
        farmctl cluster init --profile virtual
        farmctl module new pages --template nginx
        sed -i 's/^address = .*/address = \"{FIRST_VIP}\"/' pages/module.toml
        farmctl module apply pages; farmctl module start pages --wait"
    ))?;
    await_page()
}

fn purge_after_a_crash(guest: &Guest) -> Result<String> {
    guest.run(
        "mkdir -p /run/systemd/system/farmd.service.d
        printf '[Service]\nRestart=no\n' >/run/systemd/system/farmd.service.d/stay.conf
        systemctl daemon-reload; systemctl kill --kill-whom=main --signal=KILL farmd
        rm -r /run/systemd/system/farmd.service.d
        nft list table inet farm; ls /sys/fs/bpf/farm
        dpkg --purge farm; test ! -e /etc/farm; test ! -e /var/lib/farm",
    )
}

/// Runs `work` while one client keeps its connection, and another connects for each request.
fn without_failed_requests(work: impl FnOnce() -> Result<String>) -> Result<()> {
    const PATIENCE: Duration = Duration::from_secs(30);
    let (kept, is_done) = (connect(PATIENCE)?, AtomicBool::new(false));
    request(&kept)?;
    let client = |kept: Option<&TcpStream>| {
        let meanwhile = std::iter::repeat(()).take_while(|()| !is_done.load(Ordering::Relaxed));
        meanwhile.chain([(); 3]).try_for_each(|()| {
            std::thread::sleep(Duration::from_secs(1));
            kept.map_or_else(|| request(&connect(PATIENCE)?), request)
        })
    };
    std::thread::scope(|scope| {
        let clients = [Some(&kept), None].map(|kept| scope.spawn(move || client(kept)));
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result?;
        clients.into_iter().try_for_each(|client| client.join().expect("a client does not panic"))
    })
}

fn await_page() -> Result<()> {
    eventually("the virtual IP is served", || request(&connect(Duration::from_secs(2))?))
}

fn connect(timeout: Duration) -> Result<TcpStream> {
    let connection = TcpStream::connect_timeout(&(FIRST_VIP, 80).into(), timeout).context("no connection")?;
    connection.set_read_timeout(Some(timeout))?;
    Ok(connection)
}

fn request(mut connection: &TcpStream) -> Result<()> {
    connection.write_all(b"HEAD / HTTP/1.1\r\nHost: farm\r\n\r\n")?;
    let lines = BufReader::new(connection).lines().take_while(|line| !matches!(line.as_deref(), Ok("")));
    let head: Vec<String> = lines.collect::<Result<_, _>>()?;
    ensure!(head.first().is_some_and(|status| status == "HTTP/1.1 200 OK"), "the response is {head:?}");
    Ok(())
}
