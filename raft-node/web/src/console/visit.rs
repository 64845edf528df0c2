//! What a page knows about a request. It is plain data, so pages can be rendered without a daemon.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use farm_auth::access::Level;
use farm_core::fact;
use farm_proto::{Rpc, v1};

use super::Form;
use super::updates::Recent;
use crate::language::Language;
use crate::problem::{Problem, Result};

#[derive(Clone, Default)]
pub(crate) struct Visit {
    pub(crate) language: Language,
    pub(crate) identity: v1::Identity,
    /// Empty on public pages.
    pub(crate) status: Arc<v1::StatusResponse>,
    /// The address of the viewer; `None` on a page that viewers with other addresses share.
    pub(crate) address: Option<IpAddr>,
    /// The host and the port that the browser has used. Empty unless the request is a POST.
    pub(crate) host: String,
    pub(crate) uri: Uri,
    /// The parameters in the route's path.
    pub(crate) path: Form,
    pub(crate) query: Form,
    /// Empty unless the request is a POST.
    pub(crate) form: Form,
    /// The page is rendered for all viewers with this role and language, so it must contain nothing personal.
    pub(crate) is_update: bool,
    /// It expires early if the agreed state changes.
    pub(crate) recent: Recent<2>,
    /// For the charts, which get a new step every ten seconds.
    pub(crate) charts: Recent<5>,
    pub(crate) levels: &'static [(Rpc, Level)],
}

impl Visit {
    /// Whether to offer the action that makes this call. The daemon checks the call itself.
    pub(crate) fn may(&self, call: Rpc) -> bool {
        let level = self.levels.iter().find(|(known, _)| *known == call).map(|(_, level)| level);
        match level {
            Some(Level::Public | Level::Read) => true,
            Some(Level::Monitor) => self.identity.role() >= v1::UserRole::Monitor,
            Some(Level::Control) => self.identity.role() >= v1::UserRole::Control,
            Some(Level::Admin) => self.identity.role() >= v1::UserRole::Admin,
            _ => false,
        }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.identity.kind() == v1::CallerKind::User
    }

    /// The path and query of the request.
    pub(crate) fn here(&self) -> &str {
        self.uri.path_and_query().map_or("/", |here| here.as_str())
    }

    /// The page to return to. It is always on this server; browsers read `//host` and `/\host` as another one.
    pub(crate) fn next(&self) -> &str {
        let is_local = |next: &&str| {
            next.starts_with('/')
                && !next.starts_with("//")
                && next.chars().all(|c| c.is_ascii_graphic() && c != '\\')
        };
        self.query.get("next").filter(is_local).unwrap_or("/")
    }

    /// Servers and witnesses.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&v1::Node, &v1::NodeStatus)> {
        self.status.nodes.iter().filter_map(|status| Some((status.node.as_ref()?, status)))
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = (&v1::Node, &v1::NodeStatus)> {
        self.nodes().filter(|(node, _)| node.role() != v1::NodeRole::Witness)
    }

    pub(crate) fn modules(&self) -> impl Iterator<Item = (&v1::Module, &v1::ModuleStatus)> {
        self.status.modules.iter().filter_map(|status| Some((status.module.as_ref()?, status)))
    }

    pub(crate) fn node(&self, name: &str) -> Result<(&v1::Node, &v1::NodeStatus)> {
        self.nodes().find(|(node, _)| node.name == name).ok_or_else(|| {
            Problem::new("unknown_node", fact!("unknown_node", "there is no node {name}", name), "")
                .with_status(StatusCode::NOT_FOUND)
        })
    }

    pub(crate) fn module(&self, name: &str) -> Result<(&v1::Module, &v1::ModuleStatus)> {
        self.modules().find(|(module, _)| module.name == name).ok_or_else(|| {
            Problem::new("unknown_module", fact!("unknown_module", "there is no module {name}", name), "")
                .with_status(StatusCode::NOT_FOUND)
        })
    }

    /// A removed node is shown by its id.
    pub(crate) fn node_name(&self, id: u64) -> String {
        self.nodes()
            .find(|(node, _)| node.id == id)
            .map_or_else(|| format!("#{id}"), |(node, _)| node.name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_to_return_to_is_on_this_server() {
        let next =
            |next| Visit { query: Form::from_iter([("next", next)]), ..Visit::default() }.next().to_owned();
        assert_eq!(next("/logs?text=a%20b"), "/logs?text=a%20b");
        for other in ["", "https://other.test/", "//other.test", "/\\other.test", "/\t/other.test", "/é"] {
            assert_eq!(next(other), "/", "{other}");
        }
    }
}
