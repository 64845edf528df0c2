//! The answers to commands that change the members of a cluster, or their keys.

use farm_proto::v1;

use crate::view;

/// The answer to `cluster init`.
#[must_use]
pub fn init(name: &str, answer: &v1::InitResponse) -> String {
    let reasons: String = answer.reasons.iter().map(|r| format!("  because {r}\n")).collect();
    format!(
        "cluster {name} created ({}); this node has id {}\nprofile {}\n{reasons}\
         Invite each other node:\n  next: farmctl node invite\n\
         Create the first user:\n  next: farmctl access setup-link\n",
        view::hex(&answer.cluster),
        answer.node,
        view::profile(answer.profile)
    )
}

/// The answer to `node join`.
#[must_use]
pub fn join(answer: &v1::JoinClusterResponse) -> String {
    let v1::JoinClusterResponse { node, cluster, name } = answer;
    format!(
        "this node has joined cluster {name} ({}) with id {node}\n  next: farmctl cluster status\n",
        view::hex(cluster)
    )
}

/// The answer to `node leave --now`, with what the node's disk still gives away.
#[must_use]
pub fn shut_out(name: &str, role: v1::NodeRole, done: &v1::Done) -> String {
    let disk = match role {
        v1::NodeRole::Witness => "\
Its disk still shows names, addresses, events, and its own configuration. It shows module files only if it was a
member before farmctl cluster secure: in that case, change the passwords in them.
",
        v1::NodeRole::Server | v1::NodeRole::Unspecified => "\
Its disk stays readable: module files, application logs, backups, its configuration, the password hashes of the users,
and the key of the certificate authority. If someone else has that disk, change the passwords in your modules and those
of the users, and stop trusting the farm's previous certificate.
",
    };
    format!("{name} is shut out: the cluster refuses its key (epoch {})\n{disk}", done.epoch)
}

/// The answer to `cluster secure`.
#[must_use]
pub fn secured(done: &v1::Done) -> String {
    format!(
        "every node uses its own key, and new nodes need an invitation (epoch {})\n\
         You may delete the shared secret on all nodes: /etc/farm/secret, or secret_file in farmd.toml.\n\
         A witness that joined before the upgrade had the module files in clear on its disk, and they may still be readable there.\n\
         If you do not trust that disk or the network between the nodes, change the passwords in your modules.\n",
        done.epoch
    )
}
