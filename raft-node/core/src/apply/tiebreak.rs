//! Commands that set the tie-break and record its self-tests.

use core::net::IpAddr;

use super::nodes::own_addresses;
use super::{Done, ensure, happened, mirror};
use crate::model::is_unicast;
use crate::state::ClusterState;
use crate::tiebreak::decide::Kind;
use crate::tiebreak::{ROUTERS_MAX, START_ALONE_MIN, SelfTest, TieBreak};
use crate::{Fact, event};
use crate::{Problem, fact};

const CURE: &str = "farmctl cluster tie-break --help";

/// Prefixes of MAC addresses that several devices share: VRRP (RFC 9568 §7.3), HSRP versions 1 and 2 and for IPv6,
/// GLBP. Each device would be a separate lock.
const SHARED: [&[u8]; 6] = [
    &[0x00, 0x00, 0x5e, 0x00, 0x01],
    &[0x00, 0x00, 0x5e, 0x00, 0x02],
    &[0x00, 0x00, 0x0c, 0x07, 0xac],
    &[0x00, 0x00, 0x0c, 0x9f],
    &[0x00, 0x05, 0x73, 0xa0],
    &[0x00, 0x07, 0xb4],
];

impl ClusterState {
    pub(super) fn tie_break_set(&mut self, to: Option<&TieBreak>) -> Done {
        if let Some(to) = to {
            self.check_tie_break(to)?;
        }
        self.mirrors().try_for_each(|(name, _)| mirror::check_tie_break(name, to))?;
        self.ensure_none_can_start_alone()?;
        let before = self.tie_break.take();
        self.tie_break = to.map(|to| to.set_after(before));
        happened(event::Kind::TieBreakSet { to: self.tie_break.clone() })
    }

    /// Refuses a change while a node is off that could start alone, because it would use the old settings.
    fn ensure_none_can_start_alone(&self) -> Result<(), Problem> {
        let may_start_alone = self.tie_break.as_ref().is_some_and(|now| now.start_alone.is_some());
        let off = self.awaited().find(|_| may_start_alone);
        off.map_or(Ok(()), |n| {
            let fact = fact!(
                "tie_break_node_off",
                "{name} is off, and could start alone with the tie-break that it knows: \
                 bring it back or remove it first",
                name = n.name
            );
            Err(Problem::new("tie_break", fact, format!("farmctl node leave {}", n.name)))
        })
    }

    pub(super) fn tie_break_rehearsed(&mut self, tried: &TieBreak, result: &SelfTest) -> Done {
        let same = |now: &&mut TieBreak| now.untested() == *tried;
        let now = self.tie_break.as_mut().filter(same).ok_or_else(|| {
            Problem::new(
                "tie_break",
                fact!("tie_break_replaced", "another tie-break has been set in the meantime"),
                "farmctl cluster tie-break",
            )
        })?;
        let before = now.rehearsed.replace(result.clone());
        // The self-test is repeated: only a new result is an event.
        if before.is_some_and(|before| SelfTest { at: result.at, ..before } == *result) {
            return Ok((Vec::new(), None));
        }
        let SelfTest { failure, unfit, .. } = result.clone();
        happened(event::Kind::TieBreakTested { failure, unfit: unfit.into_values().collect() })
    }

    fn check_tie_break(&self, to: &TieBreak) -> Result<(), Problem> {
        let refuse = |fact: Fact| Problem::new("tie_break", fact, CURE);
        let count = to.routers.len();
        ensure((1..=ROUTERS_MAX).contains(&count), || {
            refuse(fact!(
                "router_count",
                "{count} routers are given; a tie-break has 1 to {max}",
                count,
                max = ROUTERS_MAX
            ))
        })?;
        to.routers.keys().try_for_each(|router| {
            ensure(is_unicast(*router), || {
                refuse(fact!("bad_router", "{router} cannot be the address of a router", router))
            })?;
            self.ensure_foreign(*router)
        })?;
        ensure(to.start_alone.is_none_or(|hold| hold >= START_ALONE_MIN), || {
            refuse(fact!(
                "start_alone_too_soon",
                "a server that starts alone must wait for at least {min}",
                min = START_ALONE_MIN
            ))
        })?;
        ensure(to.start_alone.is_none() || to.kind == Kind::Exclusive, || {
            refuse(fact!(
                "start_alone_plain",
                "only an exclusive tie-break can tell whether another server serves"
            ))
        })?;
        match (to.kind, to.address) {
            (Kind::Plain, None) => Ok(()),
            (Kind::Plain, Some(_)) => {
                Err(refuse(fact!("plain_with_address", "a plain tie-break claims no address")))
            }
            (Kind::Exclusive, None) => Err(refuse(fact!(
                "exclusive_without_address",
                "an exclusive tie-break needs an address to claim"
            ))),
            (Kind::Exclusive, Some(address)) => self.check_lock(to, address),
        }
    }

    fn check_lock(&self, to: &TieBreak, address: IpAddr) -> Result<(), Problem> {
        let refuse = |fact: Fact| Problem::new("tie_break", fact, CURE);
        ensure(is_unicast(address), || {
            refuse(fact!(
                "claim_not_unicast",
                "{address} cannot be claimed: it is not a unicast address",
                address
            ))
        })?;
        ensure(!to.routers.contains_key(&address), || {
            refuse(fact!("claim_of_router", "{address} is the address of a router", address))
        })?;
        self.ensure_foreign(address)?;
        let mut routers = to.routers.iter();
        let odd = routers.find(|(_, mac)| SHARED.iter().any(|prefix| mac.starts_with(prefix)));
        odd.map_or(Ok(()), |(router, _)| {
            Err(refuse(fact!(
                "router_shared",
                "{router} is an address that several routers share (VRRP, HSRP, GLBP), and \
                 each of them would be a separate lock: use one router's own address",
                router
            )))
        })
    }

    /// A host with an address of the tie-break would take the answers from the server that decides by it.
    pub(super) fn ensure_untied(&self, ip: IpAddr) -> Result<(), Problem> {
        let tied = |t: &TieBreak| t.address == Some(ip) || t.routers.contains_key(&ip);
        ensure(!self.tie_break.as_ref().is_some_and(tied), || {
            let fact = fact!(
                "address_of_tie_break",
                "{ip} belongs to the tie-break: it is the address of a router, or the one that servers claim",
                ip
            );
            Problem::new("address_tied", fact, "farmctl cluster tie-break")
        })
    }

    fn ensure_foreign(&self, ip: IpAddr) -> Result<(), Problem> {
        let refuse =
            |whose: Fact| Problem::new("tie_break", fact!("address_is", "{ip} is {whose}", ip, whose), CURE);
        ensure(!self.nodes.values().flat_map(own_addresses).any(|own| own == ip), || {
            refuse(fact!("address_of_node", "an address of a node"))
        })?;
        ensure(!self.is_vip(ip), || refuse(fact!("address_of_service", "a virtual IP of this cluster")))
    }
}
