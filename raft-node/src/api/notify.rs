//! Calls that show and set the notifications of the whole farm.

use farm_consensus::servers_only;
use farm_core::command::Body;
use farm_proto::v1;
use tonic::Status;

use super::changes::propose;
use super::refuse::{invalid, refused};
use crate::channels::{NotifyConfig, farm};
use crate::handles::Handles;

fn stored(handles: &Handles) -> v1::NotifySetRequest {
    farm::open(&handles.cluster.vault(), &handles.cluster.snapshot().state.notifications)
}

pub(super) fn show(handles: &Handles) -> Result<v1::NotifyShowResponse, Status> {
    handles.cluster.ensure_server().map_err(|p| refused(&p))?;
    let configured = !handles.notifier.config.channels.is_empty();
    Ok(v1::NotifyShowResponse { settings: stored(handles).settings, configured })
}

pub(super) async fn set(handles: &Handles, request: v1::NotifySetRequest) -> Result<v1::Done, Status> {
    handles.cluster.snapshot().state.ensure_secured().map_err(|p| refused(&p))?;
    let sealed = if request.settings.is_some() {
        let request = farm::with_password(request, stored(handles));
        NotifyConfig::of_farm(&request)
            .map_err(|fact| invalid("notify_invalid", fact, "farmctl notify set --help"))?;
        farm::seal(&handles.cluster.vault(), &request).ok_or_else(|| refused(&servers_only()))?
    } else {
        Vec::new()
    };
    propose(handles, Body::NotificationsSet(sealed.into())).await
}
