//! What decides between two voters.

use std::collections::BTreeMap;
use std::net::IpAddr;

use farm_core::Fact;
use farm_core::model::Profile;
use farm_core::tiebreak::decide::Kind;
use farm_core::tiebreak::{Mac, SelfTest, TieBreak};
use farm_core::time::{Span, UnixTime};
use farm_proto::v1;

use super::{Wire, WireError, coded, fact_from_wire, text};

wire_enum!(Kind = TieBreakKind, "TieBreak.kind", { Plain, Exclusive });

impl Wire for TieBreak {
    type Proto = v1::TieBreak;

    fn to_wire(&self) -> v1::TieBreak {
        let router = |(ip, mac): (&IpAddr, &Mac)| v1::Router { ip: ip.to_string(), mac: mac.to_vec().into() };
        v1::TieBreak {
            kind: self.kind.to_wire(),
            routers: self.routers.iter().map(router).collect(),
            address: self.address.map(|a| a.to_string()).unwrap_or_default(),
            rehearsed: self.rehearsed.as_ref().map(Wire::to_wire),
            start_alone_ms: self.start_alone.map_or(0, Span::as_millis),
        }
    }

    fn from_wire(p: v1::TieBreak) -> Result<Self, WireError> {
        let router = |r: v1::Router| Ok((text::ip("Router.ip", &r.ip)?, text::array("Router.mac", &r.mac)?));
        let address =
            (!p.address.is_empty()).then(|| text::ip("TieBreak.address", &p.address)).transpose()?;
        Ok(Self {
            kind: Kind::from_wire(p.kind)?,
            routers: p.routers.into_iter().map(router).collect::<Result<BTreeMap<_, _>, WireError>>()?,
            address,
            start_alone: (p.start_alone_ms > 0).then(|| Span::millis(p.start_alone_ms)),
            rehearsed: p.rehearsed.map(SelfTest::from_wire).transpose()?,
        })
    }
}

impl Wire for SelfTest {
    type Proto = v1::Rehearsal;

    fn to_wire(&self) -> v1::Rehearsal {
        let unfit = |(ip, why): (&IpAddr, &Fact)| v1::UnfitRouter {
            router: ip.to_string(),
            why: why.text.clone(),
            coded_why: coded(why),
        };
        v1::Rehearsal {
            at_ms: self.at.0,
            nodes: self.nodes.iter().map(|id| id.0).collect(),
            failure: self.failure.text.clone(),
            coded_failure: coded(&self.failure),
            profile: self.profile.to_wire(),
            again: self.again,
            unfit: self.unfit.iter().map(unfit).collect(),
        }
    }

    fn from_wire(p: v1::Rehearsal) -> Result<Self, WireError> {
        let nodes =
            p.nodes.into_iter().map(|id| text::node("Rehearsal.nodes", id)).collect::<Result<_, _>>()?;
        let (at, profile) = (UnixTime(p.at_ms), Profile::from_wire(p.profile)?);
        let unfit = |r: v1::UnfitRouter| {
            Ok((text::ip("UnfitRouter.router", &r.router)?, fact_from_wire(&r.why, r.coded_why.as_ref())))
        };
        let unfit = p.unfit.into_iter().map(unfit).collect::<Result<_, WireError>>()?;
        let failure = fact_from_wire(&p.failure, p.coded_failure.as_ref());
        Ok(Self { at, nodes, failure, profile, again: p.again, unfit })
    }
}
