//! Calls the daemon on behalf of one HTTP request.

use std::sync::Arc;

use axum::http::StatusCode;
use farm_auth::access::{Credential, Origin};
use farm_core::fact;
use farm_proto::v1;
use farm_proto::v1::farm_server::Farm;
use futures::stream::BoxStream;
use tokio::sync::OwnedSemaphorePermit;
use tonic::metadata::MetadataValue;

use crate::problem::{Problem, Result};
use crate::{STREAMS_MAX, Site};

pub(crate) type Streamed<T> = BoxStream<'static, tonic::Result<T>>;

/// The calls of `farm.v1`.
pub type Daemon = dyn Farm<
        BackupStream = Streamed<v1::BackupPart>,
        CollectStream = Streamed<v1::CollectedPart>,
        EventsStream = Streamed<v1::Event>,
        ModuleApplogStream = Streamed<v1::ModuleLogLines>,
        WatchStream = Streamed<v1::StatusResponse>,
    >;

/// `rpc!(client, call, message)` awaits a call of the daemon, with the rights of `client`.
macro_rules! rpc {
    ($client:expr, $call:ident, $message:expr) => {
        $client
            .site
            .daemon
            .$call($client.request($message))
            .await
            .map(tonic::Response::into_inner)
            .map_err($crate::problem::Problem::from)
    };
}
pub(crate) use rpc;

/// An extension of every request.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) site: Arc<Site>,
    pub(crate) origin: Origin,
    /// Whether its calls are only to be checked.
    pub(crate) dry_run: bool,
}

impl Client {
    pub(crate) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.extensions_mut().insert(self.origin.clone());
        if self.dry_run {
            request.metadata_mut().insert(farm_proto::DRY_RUN, MetadataValue::from_static("true"));
        }
        request
    }

    pub(crate) fn has_cookie(&self) -> bool {
        matches!(self.origin, Origin::Network { credential: Some(Credential::Cookie(_)), .. })
    }

    /// For data that is cached, or that no call returns. `AccessShow` is the cheapest call with the access level of `Status`.
    pub(crate) async fn ensure_reader(&self) -> Result<()> {
        rpc!(self, access_show, v1::AccessShowRequest {}).map(drop)
    }

    /// `UserList` is the cheapest call for administrators.
    pub(crate) async fn ensure_admin(&self) -> Result<()> {
        rpc!(self, user_list, v1::UserListRequest {}).map(drop)
    }

    pub(crate) async fn identity(&self) -> Result<v1::Identity> {
        rpc!(self, who_am_i, v1::WhoAmIRequest {})
    }

    pub(crate) async fn status(&self) -> Result<v1::StatusResponse> {
        rpc!(self, status, v1::StatusRequest {})
    }

    /// The permit for one more endless response.
    pub(crate) fn stream_permit(&self) -> Result<OwnedSemaphorePermit> {
        self.site.streams.clone().try_acquire_owned().map_err(|_| {
            let fact = fact!(
                "too_many_live_pages",
                "this node already sends live data on {limit} connections",
                limit = STREAMS_MAX
            );
            Problem::new(
                "too_many_streams",
                fact,
                fact!("close_pages", "close unused pages, or use another node"),
            )
            .with_status(StatusCode::SERVICE_UNAVAILABLE)
        })
    }
}
