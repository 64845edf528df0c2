//! Lets nodes, users and programs into the farm of a lab, which starts closed like every new farm.

use std::path::PathBuf;

use anyhow::{Error, Result, bail};
use serde_json::Value;

use crate::lab::Lab;
use crate::names::Place;
use crate::node::successful;
use crate::shell::{LIMIT, await_value};

/// What `farmctl node invite` has printed.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// The line to run on the new node.
    pub command: String,
    /// The server that created it.
    pub peer: String,
    /// The value of `--token`.
    pub token: String,
}

impl Invitation {
    fn parse(line: &str) -> Result<Self> {
        let ["farmctl", "node", "join", peer, .., "--token", token] = line.split(' ').collect::<Vec<_>>()[..]
        else {
            bail!("not a line to paste: {line}");
        };
        Ok(Self { command: line.into(), peer: peer.into(), token: token.into() })
    }
}

impl Lab {
    /// Makes the daemon of `node` a member of the cluster of `member`: by invitation, unless that cluster needs its secret.
    ///
    /// # Errors
    /// The cluster refused.
    pub fn join(&self, node: Place, member: Place) -> Result<()> {
        match self.invite(member, self.spec.is_witness(node)) {
            Err(error) if has_code(&error, "secret_in_use") || has_code(&error, "unknown_call") => {
                self.join_without_token(node, member)
            }
            invitation => self.join_with(node, &invitation?),
        }
    }

    /// Creates an invitation on `member`, for a server or a witness.
    ///
    /// # Errors
    /// `member` refused.
    pub fn invite(&self, member: Place, witness: bool) -> Result<Invitation> {
        // A node that has just joined or started does not have the state yet.
        self.await_status(member, "it has its own record", LIMIT, |s| {
            s.nodes.iter().any(|n| n.node.id == s.answered_by)
        })?;
        let command =
            self.farmctl(member, &["node", "invite", "--role", if witness { "witness" } else { "server" }])?;
        Invitation::parse(command.trim())
    }

    /// Joins with the peer and the token of `invitation`.
    ///
    /// # Errors
    /// The cluster refused.
    pub fn join_with(&self, node: Place, invitation: &Invitation) -> Result<()> {
        self.farmctl(node, &["node", "join", &invitation.peer, "--token", &invitation.token]).map(drop)
    }

    /// Joins with the shared secret, or with the key of a previous membership.
    ///
    /// # Errors
    /// The cluster refused.
    pub fn join_without_token(&self, node: Place, member: Place) -> Result<()> {
        self.farmctl(node, &["node", "join", &self.spec.address(member).to_string()]).map(drop)
    }

    /// Allows reading without a login, and waits until every running member knows that.
    ///
    /// # Errors
    /// `node1` refused, or a member does not learn it.
    pub fn open_access(&self) -> Result<()> {
        let first = Place::Node(1);
        self.farmctl(first, &["access", "open"])?;
        let status = self.status(first)?;
        for node in status.nodes.iter().filter_map(|n| status.place(n.node.id)) {
            await_value(&format!("{node} is open"), LIMIT, || {
                let is_open =
                    || self.farmctl_json(node, &["access", "show"]).map(|shown: Value| shown["open"] == true);
                Ok((self.farmd(node)?.is_none() || is_open()?).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Creates an API token on `node`, and returns its value.
    ///
    /// # Errors
    /// The cluster refused.
    pub fn create_token(&self, node: Place, name: &str, role: &str) -> Result<String> {
        Ok(self.farmctl(node, &["token", "create", name, "--role", role])?.trim().to_owned())
    }

    /// Adds a user on `node`.
    ///
    /// # Errors
    /// The cluster refused.
    pub fn add_user(&self, node: Place, name: &str, role: &str, password: &str) -> Result<()> {
        let output = self.farmctl_input(node, &["user", "add", name, "--role", role], password)?;
        successful(&format!("farmctl user add {name} on {node}"), &output).map(drop)
    }

    /// Waits until `node` has the certificate of the farm's authority, and returns a PEM file with it.
    ///
    /// # Errors
    /// The farm creates none.
    pub fn authority(&self, node: Place) -> Result<PathBuf> {
        let print = || match self.farmctl(node, &["access", "certificate"]) {
            Err(error) if has_code(&error, "no_authority") => Ok(None),
            printed => printed.map(Some),
        };
        let path = self.directory(node)?.join("authority.pem");
        std::fs::write(&path, await_value("the farm has an authority", LIMIT, print)?)?;
        Ok(path)
    }
}

fn has_code(error: &Error, code: &str) -> bool {
    error.to_string().contains(&format!("error[{code}]"))
}
