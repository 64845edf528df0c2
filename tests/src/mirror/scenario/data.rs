//! What happens to the files of a mirror when nothing crashes.

use anyhow::{Result, ensure};
use farm_lab::machine::{Machine, eventually};

use super::expect_error;
use crate::mirror::application::DATA;
use crate::mirror::fault::write_ballast;
use crate::mirror::{Application, Engine, Fault, Guest, Mirror, Module, Roles, Servers};

/// The sparse file is larger than the volume.
const CREATE: &str = r#"rm -rf tree; mkdir -p tree/'a b'/é; chown postgres:mysql . tree; chmod 2750 . tree; cd tree
seq 20000 >plain; chown 4711:4712 plain; chmod 4751 plain; ln plain 'a b/linked'; ln -s ../missing dangling; mkfifo pipe
echo bytes >"$(printf '\377\n-')"; truncate -s 1G sparse; echo end >>sparse
setfacl -m u:postgres:rw plain; setfacl -dm g:mysql:rx 'a b'
setfattr -n user.note -v kept plain; setfattr -n security.selinux -v system_u:object_r:postgresql_db_t:s0 plain
touch -hd '2001-02-03 04:05:06.789' plain dangling 'a b'"#;

const DESCRIBE: &str = r"stat -c '%u %g %a' .; cd tree; find . -printf '%p %y %U %G %m %n %T@ %l\n' | sort
getfattr -hdm - -e hex . plain 'a b'; cksum plain; stat -c '%s %b' sparse; tail -c 4 sparse";

pub(super) fn move_in_and_out(servers: &Servers, engine: Engine) -> Result<()> {
    let [one, two] = &servers.guests;
    let in_data = |guest: &Guest, script: &str| guest.run(&format!("cd {DATA}; {script}"));
    let module = Module::define(servers, Application::Ledger, engine)?;
    in_data(one, CREATE)?;
    let original = in_data(one, DESCRIBE)?;
    let compare = |guest: &Guest| {
        let found = in_data(guest, DESCRIBE)?;
        ensure!(found == original, "{} has\n{found}\ninstead of\n{original}", guest.place);
        Ok(())
    };

    let mirror = Mirror::start(module)?;
    compare(one)?;
    expect_error(in_data(two, "test -z \"$(ls -A)\"; touch stray"), &["not permitted"])?;
    Fault::Swap.inject(&mirror)?;
    compare(two)?;
    expect_error(in_data(one, "test -z \"$(ls -A)\"; touch stray"), &["not permitted"])?;

    let last = mirror.await_service(&[two])?.entry;
    mirror.module.remove()?;
    compare(two)?;
    in_data(two, &format!("grep -q {last} ledger"))?;
    servers.on_both(|guest| guest.run(&format!("touch {DATA}/writable; rm -r {DATA}")))
}

pub(super) fn resync_and_verify(servers: &Servers, engine: Engine) -> Result<()> {
    let mirror = Mirror::start(Module::define(servers, Application::Ledger, engine)?)?;
    let (module, Roles { primary, secondary }) = (&mirror.module, mirror.await_recovery()?);
    let received = || {
        anyhow::Ok(secondary.run("cat /sys/class/net/eth0/statistics/rx_bytes")?.trim().parse::<u32>()? >> 20)
    };
    write_ballast(primary)?;
    module.command(primary, "verify --wait")?;

    // One block of the ballast changes behind the engine's back.
    let block = primary
        .run(&format!("filefrag -e {DATA}/ballast | awk -F '[:.]+' '$1 ~ /^ *0$/ {{ print $4 + 0 }}'"))?;
    let (volume, block) = (module.volume(), block.trim());
    secondary
        .run(&format!("dd if=/dev/urandom of={volume} bs=4K seek={block} count=1 conv=notrunc,fsync"))?;
    expect_error(module.command(primary, "verify --wait"), &["differ"])?;
    let read = format!("dd if={volume} bs=4K skip={block} count=1 iflag=direct | cksum");
    eventually("the damaged block is repaired", || {
        ensure!(primary.run(&read)? == secondary.run(&read)?, "block {block} differs");
        Ok(())
    })?;
    mirror.await_recovery()?;

    if engine == Engine::Md {
        servers.on_both(|guest| await_cleared_bitmap(guest, &volume))?;
    }
    let before = received()?;
    Fault::IsolateSecondary.inject(&mirror)?;
    let (sent, size) = (received()? - before, Application::Ledger.volume_mib());
    ensure!(sent < size / 2, "the secondary received {sent} of {size} MiB after a few small writes");
    module.command(primary, "verify --wait")?;
    mirror.module.remove()
}

/// md clears its marks some seconds after a write or a copy. Until then, it would copy the ballast or the whole volume again.
fn await_cleared_bitmap(guest: &Guest, volume: &str) -> Result<()> {
    /// The ledger's writes keep its own chunk and the journal's marked.
    const BUSY_CHUNKS: u32 = 2;
    let count = format!("mdadm -X $(losetup -nO NAME -j {volume}) | awk '/Bitmap :/ {{ print $(NF - 2) }}'");
    eventually("md has cleared the marks of earlier writes", || {
        let marked: u32 = guest.run(&count)?.trim().parse()?;
        ensure!(marked <= BUSY_CHUNKS, "{marked} chunks are marked on {}", guest.place);
        Ok(())
    })
}
