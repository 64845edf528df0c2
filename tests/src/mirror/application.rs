//! The applications of the lab, prepared as the ready-made modules tell an administrator to.

use std::net::Ipv4Addr;

use anyhow::{Result, bail};
use farm_lab::Network;
use farm_lab::machine::Machine;

use super::Servers;
use super::client::{Connect, Ledger, Mariadb, Postgres};

/// The directory of the template `mirror`, and so of the ledger.
pub(super) const DATA: &str = "/var/lib/application";

const LEDGER: &str = r"mkdir -p /var/lib/application; touch /var/lib/application/ledger
printf '[Service]\nExecStart=farm-mirror-lab ledger /var/lib/application\n[Install]\nWantedBy=multi-user.target\n' \
    >/etc/systemd/system/application.service";

const POSTGRESQL: &str = r#"cd /etc/postgresql/*/main
echo "listen_addresses = '*'" >conf.d/lab.conf
echo 'max_wal_size = 32MB' >>conf.d/lab.conf
echo 'host all postgres 10.0.0.0/8 trust' >>pg_hba.conf
echo 'CREATE TABLE IF NOT EXISTS ledger (entry text)' |
    setpriv --reuid postgres --regid postgres --init-groups /usr/lib/postgresql/*/bin/postgres --single -D "$PWD" postgres"#;

/// Without a certificate, the MariaDB of Debian 13 generates an RSA key at each start.
/// That takes a random time, which can exceed a minute in emulation.
const MARIADB: &str = r"systemctl disable --now mariadb mariadb.socket
cd /etc/mysql
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=lab -keyout lab.key -out lab.crt
chown mysql lab.key
printf '%s\n' '[mysqld]' 'bind-address = *' skip-name-resolve 'init-file = /etc/mysql/lab.sql' \
    'ssl-cert = /etc/mysql/lab.crt' 'ssl-key = /etc/mysql/lab.key' >mariadb.conf.d/99-lab.cnf
printf '%s;\n' 'CREATE DATABASE IF NOT EXISTS lab' 'CREATE TABLE IF NOT EXISTS lab.ledger (entry text)' \
    'CREATE USER IF NOT EXISTS lab' 'GRANT ALL ON lab.* TO lab' >lab.sql";

/// `sync always`, because smbclient never asks for a flush.
const SAMBA: &str = r"systemctl disable --now smbd nmbd; mkdir -p /srv/share
printf '%s\n' '[global]' 'netbios name = FILES' 'load printers = no' '[share]' 'path = /srv/share' 'read only = no' \
    'sync always = yes' >/etc/samba/smb.conf";

const KVM: &str = r#"mkdir -p /var/lib/libvirt/images/guest
cat >/var/lib/libvirt/images/guest/machine.xml <<END
<domain type="qemu"><name>guest</name><memory unit="MiB">16</memory><os><type arch="x86_64">hvm</type></os><devices>
<disk type="file"><driver type="raw" cache="directsync"/><source file="/var/lib/libvirt/images/guest/disk"/><target dev="hda"/></disk>
<serial type="file"><source path="/run/guest.serial"/></serial><controller type="usb" model="none"/><memballoon model="none"/>
</devices></domain>
END"#;

/// An application with a ready-made module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Application {
    /// A file and `fdatasync`, as a systemd unit
    Ledger,
    /// Debian's PostgreSQL
    Postgresql,
    /// Debian's MariaDB
    Mariadb,
    /// Debian's Samba
    Samba,
    /// A virtual machine of libvirt
    Kvm,
}

impl Application {
    pub(super) fn template(self) -> String {
        if self == Self::Ledger { "mirror".into() } else { super::name_of(&self) }
    }

    pub(super) fn virtual_ip(self) -> Ipv4Addr {
        Network::Lan.address(100 + self as u8)
    }

    /// The port to which [`Self::client`] connects.
    pub(super) fn port(self) -> Option<u16> {
        match self {
            Self::Ledger => Some(super::ledger::PORT),
            Self::Postgresql => Some(5432),
            Self::Mariadb => Some(3306),
            Self::Samba | Self::Kvm => None,
        }
    }

    /// Small, because a verification reads all of it in emulation.
    pub(super) fn volume_mib(self) -> u32 {
        match self {
            Self::Ledger | Self::Samba | Self::Kvm => 64,
            Self::Postgresql => 160,
            Self::Mariadb => 224,
        }
    }

    pub(super) fn client(self) -> Result<Connect> {
        match self {
            Self::Ledger => Ok(Ledger::connect),
            Self::Postgresql => Ok(Postgres::connect),
            Self::Mariadb => Ok(Mariadb::connect),
            Self::Samba | Self::Kvm => {
                bail!("the judge has no client for {self:?}, which has its own scenario")
            }
        }
    }

    /// Configures it on both servers, without starting it.
    pub(super) fn prepare(self, servers: &Servers) -> Result<()> {
        let script = match self {
            Self::Ledger => LEDGER,
            Self::Postgresql => POSTGRESQL,
            Self::Mariadb => MARIADB,
            Self::Samba => SAMBA,
            Self::Kvm => KVM,
        };
        servers.on_both(|guest| guest.run(&format!("{script}\nsync")))
    }
}
