//! Carries the messages of sock_diag over netlink 1.0. Their crate implements only the traits of netlink-packet-core 0.9, so
//! delete this file when it is updated.

use netlink_packet_core_09::{Emitable as _, ParseableParametrized as _};
use netlink_packet_sock_diag::SockDiagMessage;
use rtnetlink::packet_core::{
    DecodeError, EmitWriter, Emitable, EncodeError, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessagePayload,
};

#[derive(Debug)]
pub(crate) struct DiagMessage(pub(crate) SockDiagMessage);

impl Emitable for DiagMessage {
    fn emit_value(&self, out: &mut EmitWriter<'_>) -> Result<(), EncodeError> {
        let mut bytes = vec![0; self.0.buffer_len()];
        self.0.emit(&mut bytes);
        out.append(&bytes);
        Ok(())
    }
}

impl NetlinkMessagePayload for DiagMessage {
    fn message_type(&self) -> u16 {
        self.0.message_type()
    }
}

impl NetlinkDeserializable for DiagMessage {
    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        SockDiagMessage::parse_with_param(payload, header.message_type)
            .map(Self)
            .map_err(|e| e.to_string().into())
    }
}
