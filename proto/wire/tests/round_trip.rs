//! Whatever the core can say survives the wire, byte for byte; whatever it cannot say is refused with the field's name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use farm_core::access::{Access, AccessChange, ApiToken, Authority, User, UserRole};
use farm_core::command::{Body, Command, Evidence, ModuleBuckets, Transfer};
use farm_core::electors::{Change, Electors, Seal};
use farm_core::id::{
    ClusterId, EntryId, Epoch, FeatureLevel, Generation, Incarnation, Leadership, NodeId, Seq,
};
use farm_core::keyring::{DataKeys, KeyChange, Keyring, Newcomer, NodeKey, SecretUse, Ticket};
use farm_core::lease::{Grant, Renewal};
use farm_core::mirror::{
    Data, Entry, Ledger, Mirror, MirrorGeneration, Pair, Proposal, Reason, Record, Remarks, Report, Side,
    VolumeId,
};
use farm_core::model::{
    BUCKETS, BucketSet, BucketState, Criterion, Definition, HashKey, Link, Maintenance, Membership, Mode,
    Module, ModuleKind, ModuleName, Node, Outline, Pending, Phase, Profile, Protocol, Readiness, Revision,
    Role, Service, ServiceKey, ServiceSettings, VirtualIp, Vlan, Weight,
};
use farm_core::restart::Restart;
use farm_core::rolling::{RollingEntry, RollingRestart, Turn};
use farm_core::routed::{Attract, Replies, Routing};
use farm_core::standby::{Lock, Priority, Standby, StandbyEntry, StandbySettings};
use farm_core::state::{ClusterState, Retired};
use farm_core::tiebreak::decide::Kind;
use farm_core::tiebreak::{SelfTest, TieBreak};
use farm_core::time::{Span, UnixTime};
use farm_proto::v1;
use farm_wire::{Wire, WireError, decode, encode};
use proptest::array::uniform2;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

fn node_id() -> impl Strategy<Value = NodeId> {
    (1u64..).prop_map(NodeId)
}

fn entry() -> impl Strategy<Value = EntryId> {
    let id = |(term, leader, index)| EntryId { by: Leadership { term, leader: NodeId(leader) }, index };
    any::<(u64, u64, u64)>().prop_map(id)
}

fn generation() -> impl Strategy<Value = Generation> {
    let generation =
        |(number, lonely, survivor, nonce)| Generation { number, lonely, survivor: NodeId(survivor), nonce };
    any::<(u64, u64, u64, u64)>().prop_map(generation)
}

fn ip() -> impl Strategy<Value = IpAddr> {
    prop_oneof![
        any::<u32>().prop_map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits))),
        any::<u128>().prop_map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits))),
    ]
}

fn prefixed() -> impl Strategy<Value = (IpAddr, u8)> {
    (ip(), any::<u8>()).prop_map(|(ip, n)| if ip.is_ipv4() { (ip, n % 33) } else { (ip, n % 129) })
}

fn name() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9._-]{1,63}"
}

fn module() -> impl Strategy<Value = ModuleName> {
    "[a-z][a-z0-9-]{0,62}".prop_map(ModuleName)
}

fn buckets() -> impl Strategy<Value = BucketSet> {
    vec(any::<u8>(), BUCKETS / 8).prop_map(BucketSet::from_bytes)
}

fn mode() -> impl Strategy<Value = Mode> {
    select(vec![Mode::Directed, Mode::Flood, Mode::Routed])
}

fn profile() -> impl Strategy<Value = Profile> {
    select(vec![Profile::Fast, Profile::Standard, Profile::Virtual, Profile::Instant])
}

fn vlan() -> impl Strategy<Value = Vlan> {
    let one = Vlan::one(30).expect("a VLAN");
    select(vec![Vlan::NONE, one, Vlan::two(4094, 1).expect("two VLANs")])
}

fn vip() -> impl Strategy<Value = VirtualIp> {
    (ip(), vlan()).prop_map(|(ip, vlan)| VirtualIp { ip, vlan })
}

fn link() -> impl Strategy<Value = Link> {
    (name(), any::<[u8; 6]>(), vec(prefixed(), 0..4), vlan()).prop_map(|(name, mac, addresses, vlan)| Link {
        name,
        mac,
        addresses,
        vlan,
    })
}

fn node() -> impl Strategy<Value = Node> {
    let role = select(vec![Role::Server, Role::Witness]);
    let membership =
        select(vec![Membership::Member, Membership::Away, Membership::Leaving, Membership::Overruled]);
    let room = prop_oneof![Just(String::new()), name()];
    let places = (btree_map(name(), ip(), 0..4), vec(link(), 0..3), 1u16.., 1u16.., 1u16.., room);
    (any::<u64>(), name(), role, membership, places).prop_map(|(id, name, role, membership, places)| {
        let (addresses, links, peer_port, lease_port, api_port, room) = places;
        Node {
            id: NodeId(id),
            name,
            role,
            membership,
            addresses,
            links,
            peer_port,
            lease_port,
            api_port,
            room,
        }
    })
}

fn service() -> impl Strategy<Value = Service> {
    let protocol = select(vec![Protocol::Tcp, Protocol::Udp]);
    let criterion = select(vec![Criterion::SourceAddress, Criterion::SourcePort, Criterion::SourceNetwork]);
    let ports = (1u16.., select(vec![0, 1, u16::MAX]))
        .prop_map(|(first, more)| format!("{first}-{}", first.saturating_add(more)).parse().unwrap());
    let routing = (
        select(vec![Attract::Route, Attract::Script, Attract::None]),
        select(vec![Replies::Any, Replies::Holder]),
    )
        .prop_map(|(attract, replies)| Routing { attract, replies });
    (vip(), protocol, ports, criterion, proptest::option::of(ip()), proptest::option::of(routing)).prop_map(
        |(vip, protocol, port, criterion, link_address, routing)| Service {
            vip,
            protocol,
            port,
            settings: ServiceSettings { criterion, link_address, routing },
        },
    )
}

fn rehearsal() -> impl Strategy<Value = SelfTest> {
    let why = || name().prop_map(farm_core::Fact::from);
    let unfit = btree_map(ip(), why(), 0..2);
    (any::<u64>(), btree_set(node_id(), 0..3), profile(), why(), any::<bool>(), unfit).prop_map(
        |(at, nodes, profile, failure, again, unfit)| SelfTest {
            at: UnixTime(at),
            nodes,
            profile,
            failure,
            again,
            unfit,
        },
    )
}

fn tie_break() -> impl Strategy<Value = TieBreak> {
    let kind = select(vec![Kind::Plain, Kind::Exclusive]);
    let routers = btree_map(ip(), any::<[u8; 6]>(), 1..3);
    (kind, routers, option::of(ip()), option::of(rehearsal()), option::of(1u32..)).prop_map(
        |(kind, routers, address, rehearsed, alone)| TieBreak {
            kind,
            routers,
            address,
            start_alone: alone.map(|ms| Span::millis(ms.into())),
            rehearsed,
        },
    )
}

fn maintenance() -> impl Strategy<Value = Maintenance> {
    (any::<u64>(), option::of(any::<u64>()), name()).prop_map(|(since, until, reason)| Maintenance {
        since: UnixTime(since),
        until: until.map(UnixTime),
        reason,
        no_drain: since % 2 == 0,
    })
}

fn restart() -> impl Strategy<Value = Restart> {
    (entry(), 0..Span::MAX_MILLIS, any::<bool>(), option::of(1_u64..)).prop_map(
        |(entry, ms, everybody, over)| Restart {
            entry,
            lease: Span::millis(ms),
            everybody,
            over: over.map(Epoch),
        },
    )
}

fn evidence() -> impl Strategy<Value = Evidence> {
    prop_oneof![
        (node_id(), any::<u64>()).prop_map(|(node, epoch)| Evidence::Released { node, epoch: Epoch(epoch) }),
        (node_id(), entry()).prop_map(|(node, entry)| Evidence::Expired { node, entry }),
    ]
}

fn transfers() -> impl Strategy<Value = Vec<Transfer>> {
    vec(
        (module(), node_id(), buckets()).prop_map(|(module, to, buckets)| Transfer { module, to, buckets }),
        0..3,
    )
}

fn sets() -> impl Strategy<Value = Vec<ModuleBuckets>> {
    vec((module(), buckets()).prop_map(|(module, buckets)| ModuleBuckets { module, buckets }), 0..3)
}

fn members() -> impl Strategy<Value = Body> {
    let found = (any::<[u8; 16]>(), name(), any::<[u8; 16]>(), profile(), node(), any::<u64>(), keyring());
    prop_oneof![
        found.prop_map(|(cluster, name, key, profile, node, nonce, keyring)| Body::Found {
            cluster: ClusterId(cluster),
            name,
            hash_key: HashKey(key),
            profile,
            node,
            nonce,
            keyring: Box::new(keyring),
        }),
        node().prop_map(Body::NodeJoin),
        node().prop_map(Body::NodeUpdate),
        node_id().prop_map(Body::NodeAway),
        node_id().prop_map(Body::NodeBack),
        node_id().prop_map(Body::NodeLeave),
        node_id().prop_map(Body::NodeOverrule),
        (generation(), vec(node_id(), 0..3))
            .prop_map(|(generation, overruled)| Body::TakeOver { generation, overruled }),
        option::of(tie_break()).prop_map(Body::TieBreakSet),
        (tie_break(), rehearsal().prop_map(Box::new))
            .prop_map(|(tried, rehearsal)| Body::TieBreakTested { tried, rehearsal }),
        node_id().prop_map(Body::NodeRemove),
        (node_id(), 0..Span::MAX_MILLIS, any::<bool>()).prop_map(|(node, ms, everybody)| {
            Body::RestartBegin { node, lease: Span::millis(ms), everybody }
        }),
        (node_id(), entry()).prop_map(|(node, begun)| Body::RestartEnd { node, begun }),
        (node_id(), entry()).prop_map(|(node, begun)| Body::RestartForget { node, begun }),
        (node_id(), maintenance()).prop_map(|(node, maintenance)| Body::MaintenanceOn { node, maintenance }),
        (node_id(), option::of(any::<u64>()))
            .prop_map(|(node, due)| Body::MaintenanceOff { node, due: due.map(UnixTime) }),
    ]
}

fn configuration() -> impl Strategy<Value = Body> {
    let kind = select(vec![ModuleKind::Farm, ModuleKind::Light, ModuleKind::Mirror]);
    prop_oneof![
        (module(), kind).prop_map(|(name, kind)| Body::ModulePut { name, kind }),
        (module(), outline(), vec(any::<u8>(), 0..40)).prop_map(|(module, outline, content)| {
            Body::ModuleApply { module, outline, content: content.into() }
        }),
        (module(), node_id(), readiness()).prop_map(|(module, node, readiness)| Body::ModuleReadiness {
            module,
            node,
            readiness
        }),
        module().prop_map(Body::ModuleRemove),
        (module(), service(), mode()).prop_map(|(module, service, mode)| Body::ServiceAdd {
            module,
            service,
            mode
        }),
        (module(), service()).prop_map(|(module, service)| Body::ServiceRemove { module, service }),
        (module(), node_id(), any::<u16>()).prop_map(|(module, node, weight)| Body::WeightSet {
            module,
            node,
            weight: Weight(weight)
        }),
        (module(), 0..Span::MAX_MILLIS)
            .prop_map(|(module, ms)| Body::DrainSet { module, limit: Span::millis(ms) }),
        (module(), 0..Span::MAX_MILLIS)
            .prop_map(|(module, ms)| Body::HoldSet { module, hold: Span::millis(ms) }),
        (module(), btree_map(node_id(), any::<u16>().prop_map(Weight), 0..4))
            .prop_map(|(module, weights)| Body::WeightsSet { module, weights }),
        (module(), proposal()).prop_map(|(module, proposal)| Body::Mirror { module, proposal }),
        (module(), standby_entry()).prop_map(|(module, entry)| Body::Standby { module, entry }),
        profile().prop_map(Body::ProfileSet),
        name().prop_map(Body::ClusterRename),
        any::<u32>().prop_map(|level| Body::FinalizeLevel(FeatureLevel(level))),
    ]
}

fn changes() -> impl Strategy<Value = Body> {
    prop_oneof![
        transfers().prop_map(Body::Prepare),
        (vec(node_id(), 0..3), transfers()).prop_map(|(losers, transfers)| Body::Move { losers, transfers }),
        (sets(), vec(evidence(), 0..4)).prop_map(|(buckets, evidence)| Body::Activate { buckets, evidence }),
        sets().prop_map(Body::Settle),
        sets().prop_map(Body::Cancel),
        vec(node_id(), 0..6).prop_map(Body::ElectorsJoint),
        (any::<u64>(), vec(node_id(), 0..4))
            .prop_map(|(joint, nodes)| Body::ElectorsSeal { joint: Epoch(joint), nodes }),
        vec(evidence(), 0..4).prop_map(Body::ElectorsFinal),
        Just(Body::ElectorsCancel),
    ]
}

fn sealed() -> impl Strategy<Value = Arc<[u8]>> {
    vec(any::<u8>(), 0..40).prop_map(Arc::from)
}

fn node_key() -> impl Strategy<Value = NodeKey> {
    any::<([u8; 32], [u8; 32])>().prop_map(|(tls, exchange)| NodeKey { tls, exchange })
}

fn data_keys() -> impl Strategy<Value = DataKeys> {
    (any::<u32>(), btree_map(node_key(), sealed(), 0..3))
        .prop_map(|(count, wrapped)| DataKeys { count, wrapped })
}

fn keyring() -> BoxedStrategy<Keyring> {
    let secret =
        select(vec![SecretUse::Required, SecretUse::Accepted, SecretUse::JoinOnly, SecretUse::Ended]);
    let filled = (secret, btree_map(node_id(), node_key(), 0..3), data_keys(), any::<u64>())
        .prop_map(|(secret, nodes, data, clear_until)| Keyring { secret, nodes, data, clear_until });
    prop_oneof![Just(Keyring::default()), filled].boxed()
}

fn keys() -> impl Strategy<Value = Body> {
    let ticket = select(vec![Ticket::Invitation, Ticket::Secret, Ticket::OwnKey]);
    let admit = (node(), node_key(), ticket, data_keys()).prop_map(|(node, key, ticket, data)| {
        Body::NodeAdmit(Box::new(Newcomer { node, key, ticket, data }))
    });
    let change = prop_oneof![
        btree_map(node_id(), node_key(), 0..3).prop_map(KeyChange::List),
        data_keys().prop_map(KeyChange::Use),
        (module(), any::<u64>(), sealed()).prop_map(|(module, n, files)| KeyChange::Seal(module, n, files)),
        Just(KeyChange::EndSecret),
        data_keys().prop_map(KeyChange::Rotate),
        node_id().prop_map(KeyChange::ShutOut),
    ];
    prop_oneof![1 => admit, 6 => change.prop_map(Body::Keys)]
}

fn time() -> impl Strategy<Value = UnixTime> {
    any::<u64>().prop_map(UnixTime)
}

fn user_role() -> impl Strategy<Value = UserRole> {
    select(vec![UserRole::Monitor, UserRole::Control, UserRole::Admin])
}

fn user() -> impl Strategy<Value = User> {
    (user_role(), sealed(), btree_set(time(), 0..3)).prop_map(|(role, password, logged_out)| User {
        role,
        password,
        logged_out,
    })
}

fn token() -> impl Strategy<Value = ApiToken> {
    (user_role(), any::<[u8; 32]>(), time(), time()).prop_map(|(role, hash, created, expires)| ApiToken {
        role,
        hash,
        created,
        expires,
    })
}

fn authority() -> impl Strategy<Value = Authority> {
    (name(), sealed(), any::<u32>()).prop_map(|(certificate, key, data_key)| Authority {
        certificate,
        key,
        data_key,
    })
}

fn access() -> impl Strategy<Value = Access> {
    (
        any::<(bool, bool)>(),
        btree_map(name(), user(), 0..3),
        btree_map(name(), token(), 0..3),
        option::of(authority()),
    )
        .prop_map(|((closed, opens_at_secret_join), users, tokens, authority)| Access {
            closed,
            opens_at_secret_join,
            users,
            tokens,
            authority,
        })
}

fn access_change() -> impl Strategy<Value = AccessChange> {
    let set_user = |(name, role, password)| AccessChange::SetUser { name, role, password };
    let set_authority = |(authority, replaces)| AccessChange::SetAuthority { authority, replaces };
    prop_oneof![
        any::<bool>().prop_map(AccessChange::SetClosed),
        Just(AccessChange::OpenAtSecretJoin),
        (name(), user()).prop_map(|(name, user)| AccessChange::AddUser(name, user)),
        (name(), user()).prop_map(|(name, user)| AccessChange::AddFirstAdmin(name, user)),
        (name(), option::of(user_role()), option::of(sealed())).prop_map(set_user),
        name().prop_map(AccessChange::RemoveUser),
        (name(), time()).prop_map(|(name, began)| AccessChange::LogOut(name, began)),
        (name(), token()).prop_map(|(name, token)| AccessChange::AddToken(name, token)),
        name().prop_map(AccessChange::RevokeToken),
        (authority(), option::of(name())).prop_map(set_authority),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let body = prop_oneof![
        members(),
        configuration(),
        changes(),
        keys().boxed(),
        access_change().prop_map(Body::Access).boxed()
    ];
    (any::<u32>(), any::<Option<u64>>(), body).prop_map(|(level, base, body)| Command {
        level: FeatureLevel(level),
        base: base.map(Epoch),
        body,
    })
}

fn pending() -> impl Strategy<Value = Pending> {
    (node_id(), any::<u64>(), entry()).prop_map(|(node, epoch, entry)| Pending {
        node,
        epoch: Epoch(epoch),
        entry,
    })
}

fn bucket() -> impl Strategy<Value = BucketState> {
    let phase = select(vec![Phase::Stable, Phase::Prepare, Phase::Move, Phase::MoveClosed, Phase::Activate]);
    let owners = (option::of(node_id()), option::of(node_id()));
    (owners, phase, any::<u64>(), vec(pending(), 0..3)).prop_map(
        |((current, previous), phase, changed, pending)| BucketState {
            current,
            previous,
            phase,
            changed: Epoch(changed),
            pending,
        },
    )
}

/// All buckets, in a handful of states.
fn assignment() -> impl Strategy<Value = Vec<BucketState>> {
    (vec(bucket(), 1..5), vec(any::<prop::sample::Index>(), BUCKETS))
        .prop_map(|(states, of)| of.iter().map(|i| i.get(&states).clone()).collect())
}

fn readiness() -> impl Strategy<Value = Readiness> {
    select(vec![Readiness::Closed, Readiness::Closing, Readiness::Open])
}

fn side() -> impl Strategy<Value = Side> {
    select(Side::BOTH.to_vec())
}

fn volume() -> impl Strategy<Value = VolumeId> {
    prop_oneof![Just(0), any::<u64>()].prop_map(VolumeId)
}

fn reason() -> impl Strategy<Value = Reason> {
    select(vec![Reason::First, Reason::Swap, Reason::DiskFailed, Reason::Lost])
}

fn pair() -> impl Strategy<Value = Pair> {
    (uniform2(name()), option::of(side())).prop_map(|(servers, prefer)| Pair { servers, prefer })
}

fn mirror_generation() -> impl Strategy<Value = MirrorGeneration> {
    (generation(), any::<u64>()).prop_map(|(cluster, index)| MirrorGeneration { cluster, index })
}

fn report() -> impl Strategy<Value = Report> {
    let data = select(vec![Data::Blank, Data::Incomplete, Data::Complete, Data::Failed]);
    (volume(), data, any::<[bool; 8]>()).prop_map(|(volume, data, flags)| {
        let [ahead, diverged, has_files, promoted, willing, comparable, failed, mounted_only] = flags;
        let remarks = Remarks { failed, mounted_only };
        Report { volume, data, ahead, diverged, has_files, promoted, willing, comparable, remarks }
    })
}

fn proposal() -> impl Strategy<Value = Proposal> {
    let entry = prop_oneof![
        report().prop_map(Entry::Report),
        volume().prop_map(Entry::First),
        (volume(), any::<u64>()).prop_map(|(volume, at)| Entry::Alone(volume, UnixTime(at))),
        volume().prop_map(Entry::Fresh),
        volume().prop_map(Entry::Found),
        volume().prop_map(Entry::Force),
        option::of(reason()).prop_map(Entry::Handover),
        Just(Entry::Stable)
    ];
    (mirror_generation(), side(), entry).prop_map(|(generation, side, entry)| Proposal {
        generation,
        side,
        entry,
    })
}

fn mirror() -> BoxedStrategy<Mirror> {
    let volumes = (uniform2(option::of(volume())), option::of(volume()));
    let record = (side(), reason(), option::of(reason()), volumes, any::<(Option<u64>, bool, u8)>());
    let record =
        record.prop_map(|(primary, reason, handover, (fresh, discarded), (since, doubt, failbacks))| {
            let (alone_since, declared) = (since.map(UnixTime), (failbacks % 2 == 0).then_some(Data::Blank));
            Record { primary, reason, fresh, alone_since, doubt, handover, declared, discarded, failbacks }
        });
    let ledger = (mirror_generation(), option::of(record), uniform2(option::of(report())));
    let ledger = ledger.prop_map(|(generation, record, reports)| Ledger { generation, record, reports });
    (pair(), ledger).prop_map(|(pair, ledger)| Mirror { pair, ledger }).boxed()
}

fn standby_entry() -> impl Strategy<Value = StandbyEntry> {
    prop_oneof![
        node_id().prop_map(StandbyEntry::Request),
        Just(StandbyEntry::Withdraw),
        (node_id(), any::<bool>()).prop_map(|(node, ready)| StandbyEntry::Ready(node, ready)),
        node_id().prop_map(StandbyEntry::Choose),
        (node_id(), any::<u64>()).prop_map(|(node, token)| StandbyEntry::Claim(node, token)),
        any::<u64>().prop_map(StandbyEntry::Release),
        node_id().prop_map(StandbyEntry::Fence),
        Just(StandbyEntry::Reinstate),
        (node_id(), entry()).prop_map(|(node, entry)| StandbyEntry::Evict(Evidence::Expired { node, entry })),
    ]
}

fn standby() -> BoxedStrategy<(BTreeMap<NodeId, Priority>, Option<Standby>)> {
    let span = || (0..Span::MAX_MILLIS).prop_map(Span::millis);
    let settings = (any::<bool>(), option::of(span()), any::<bool>())
        .prop_map(|(failback, stop_after, scripts)| StandbySettings { failback, stop_after, scripts });
    let lock = (node_id(), any::<u64>(), span(), option::of(pending()))
        .prop_map(|(node, token, stop_after, fence)| Lock { node, token, stop_after, fence });
    let standby =
        (settings, option::of(node_id()), nodes(), option::of(node_id()), option::of(lock)).prop_map(
            |(settings, requested, ready, chosen, lock)| Standby { settings, requested, ready, chosen, lock },
        );
    (btree_map(node_id(), any::<u16>().prop_map(Priority), 0..4), option::of(standby)).boxed()
}

fn outline() -> impl Strategy<Value = Outline> {
    let kind = select(vec![ModuleKind::Farm, ModuleKind::Light, ModuleKind::Mirror, ModuleKind::Standby]);
    let weights = btree_map(node_id(), any::<u16>().prop_map(Weight), 0..4);
    let drain = option::of((0..Span::MAX_MILLIS).prop_map(Span::millis));
    let parts = (kind, vec((service(), mode()), 0..4), weights, drain, any::<bool>(), option::of(pair()));
    (parts, standby()).prop_map(
        |((kind, services, weights, drain, application, pair), (priorities, standby))| Outline {
            priorities,
            standby: standby.map(|standby| standby.settings),
            kind,
            services,
            other_weight: weights.values().next().copied(),
            weights,
            drain,
            hold: drain.map(|drain| Span::millis(drain.as_millis() / 2)),
            application,
            pair,
        },
    )
}

fn definition() -> impl Strategy<Value = Definition> {
    let revision = (any::<u64>(), vec(any::<u8>(), 0..40))
        .prop_map(|(number, content)| Revision { number, content: content.into() });
    let application = option::of(btree_map(node_id(), readiness(), 0..4));
    (vec(revision, 1..4), application).prop_map(|(revisions, application)| Definition {
        revisions,
        born: 7,
        application,
    })
}

fn a_module() -> impl Strategy<Value = Module> {
    let kind = select(vec![ModuleKind::Farm, ModuleKind::Light, ModuleKind::Mirror]);
    let services = vec(service(), 0..4);
    let weights = btree_map(node_id(), any::<u16>().prop_map(Weight), 0..4);
    let parts = (kind, any::<u8>(), btree_map(vip(), mode(), 0..3), services, weights, assignment());
    (parts, option::of(definition()), option::of(mirror()), standby()).prop_map(
        |((kind, slot, vips, services, weights, assignment), definition, mirror, (priorities, standby))| {
            let services = services.into_iter().map(|s| (s.key(), s.settings)).collect();
            let drain = (slot % 2 == 0).then_some(Span::millis(slot.into()));
            Module {
                kind,
                slot,
                vips,
                services,
                other_weight: weights.values().next().copied(),
                weights,
                drain,
                hold: (slot % 3 == 0).then_some(Span::seconds(slot.into())),
                definition,
                mirror,
                priorities,
                standby,
                assignment: assignment.into(),
            }
        },
    )
}

fn nodes() -> impl Strategy<Value = BTreeSet<NodeId>> {
    btree_set(node_id(), 1..5)
}

fn electors() -> impl Strategy<Value = Electors> {
    let seal = (any::<u64>(), entry(), btree_set(node_id(), 0..4));
    let seal = seal.prop_map(|(epoch, entry, nodes)| Seal { epoch: Epoch(epoch), entry, nodes });
    let change = (nodes(), any::<u64>(), option::of(seal));
    let change = change.prop_map(|(next, joint, seal)| Change { next, joint: Epoch(joint), seal });
    (nodes(), option::of(change)).prop_map(|(current, change)| Electors { current, change })
}

fn retired() -> impl Strategy<Value = (ServiceKey, Retired)> {
    (service(), nodes(), vec(pending(), 0..3))
        .prop_map(|(s, unfenced, pending)| ((s.vip, s.protocol, s.port), Retired { unfenced, pending }))
}

fn state() -> impl Strategy<Value = ClusterState> {
    let head = (any::<[u8; 16]>(), name(), generation(), any::<(u64, u32)>(), profile(), any::<[u8; 16]>());
    let node = (node_id(), node()).prop_map(|(id, node)| (id, Node { id, ..node }));
    let modules = btree_map(module(), a_module(), 0..2);
    let fences = btree_map(node_id(), any::<u64>().prop_map(Epoch), 0..4);
    let restarts = (btree_map(node_id(), restart(), 0..3), option::of(tie_break()));
    let maintenance = (btree_map(node_id(), maintenance(), 0..3), restarts);
    let body =
        (electors(), vec(node, 0..4), modules, fences, any::<u64>(), vec(retired(), 0..3), maintenance);
    (head, body, keyring(), access()).prop_map(|(head, body, keyring, access)| {
        let (cluster, name, generation, (epoch, level), profile, key) = head;
        let (electors, nodes, modules, fences, lease_bound, retired, (maintenance, (restarts, tie_break))) =
            body;
        ClusterState {
            cluster: ClusterId(cluster),
            name,
            generation,
            epoch: Epoch(epoch),
            level: FeatureLevel(level),
            profile,
            hash_key: HashKey(key),
            electors,
            nodes: nodes.into_iter().collect(),
            modules,
            fences,
            rolling_restarts: BTreeMap::new(),
            notifications: key[..3].into(),
            lease_bound: Span(lease_bound),
            retired: retired.into_iter().collect(),
            maintenance,
            restarts,
            tie_break,
            keyring,
            access,
            buckets: BUCKETS,
        }
    })
}

/// Encodes, decodes, and encodes again.
fn survives<T>(value: &T)
where
    T: Wire + PartialEq + std::fmt::Debug,
    T::Proto: prost::Message + Default,
{
    let bytes = encode(value);
    let back: T = decode(&bytes).expect("what was encoded can be decoded");
    assert_eq!(&back, value);
    assert_eq!(encode(&back), bytes);
}

proptest! {
    #[test]
    fn commands_survive(command in command()) { survives(&command) }

    #[test]
    fn entry_ids_and_generations_survive(entry in entry(), generation in generation()) {
        survives(&entry);
        survives(&generation);
    }

    #[test]
    fn lease_messages_survive(
        generation in generation(),
        (a, b) in (node_id(), node_id()),
        incarnation in any::<[u8; 16]>(),
        (seq, epoch, lease) in any::<(u64, u64, u32)>(),
    ) {
        let incarnation = Incarnation(incarnation);
        let lease = Span::millis(lease.into());
        survives(&Renewal { generation, node: a, incarnation, seq: Seq(seq), applied: Epoch(epoch), leased: seq % 2 == 0, lease });
        survives(&Grant { generation, elector: a, node: b, incarnation, seq: Seq(seq), lease, epoch: Epoch(epoch) });
    }

    /// Damage is an error or another value, never a panic.
    #[test]
    fn damage_is_never_a_panic(command in command(), at in any::<prop::sample::Index>(), to in any::<u8>()) {
        let mut bytes = encode(&command);
        let at = at.index(bytes.len().max(1));
        if let Some(byte) = bytes.get_mut(at) { *byte = to; }
        let _ = decode::<Command>(&bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn states_survive(state in state()) { survives(&state) }

    #[test]
    fn rosters_survive(node in node(), key in node_key(), mut state in state(), index in any::<u64>()) {
        state.nodes.insert(NodeId(1), node);
        state.keyring.nodes.insert(NodeId(1), key);
        survives(&state.roster(index));
    }
}

#[test]
fn the_state_before_the_first_entry_survives() {
    survives(&ClusterState::default())
}

#[test]
fn a_state_without_keys_and_users_has_no_field_that_earlier_versions_lack() {
    let proto = ClusterState::default().to_wire();
    assert_eq!((proto.keyring, proto.access), (None, None));
}

/// 4096 buckets in three states are three bitmaps, and every bucket is in exactly one.
#[test]
fn buckets_are_grouped_and_each_is_there_once() {
    let of = |n| BucketState {
        current: Some(NodeId(n)),
        previous: None,
        phase: Phase::Stable,
        changed: Epoch(1),
        pending: vec![],
    };
    let module = Module {
        assignment: (0..BUCKETS as u64).map(|b| of(b % 3 + 1)).collect(),
        ..Module::new(ModuleKind::Farm, 0, BUCKETS)
    };
    let state = ClusterState {
        modules: BTreeMap::from([(ModuleName("web".into()), module)]),
        ..ClusterState::default()
    };
    let proto = state.to_wire();
    assert_eq!(proto.modules[0].assignment.as_ref().expect("assigned").groups.len(), 3);
    assert!(encode(&state).len() < 2_500);

    let spoilt = |spoil: fn(&mut Vec<v1::BucketGroup>)| {
        let mut proto = proto.clone();
        spoil(&mut proto.modules[0].assignment.as_mut().expect("assigned").groups);
        ClusterState::from_wire(proto)
    };
    assert_eq!(spoilt(|_| ()).as_ref(), Ok(&state));
    for spoilt in [spoilt(|groups| drop(groups.pop())), spoilt(|groups| groups.push(groups[0].clone()))] {
        let field = "Assignment.groups";
        assert!(matches!(&spoilt, Err(WireError::Invalid { field: f, .. }) if *f == field), "{spoilt:?}");
    }
}

/// The same value gives the same bytes, in whatever order its maps were filled.
#[test]
fn a_node_has_one_form() {
    let addresses = [("b", 2), ("a", 1), ("c", 3)].map(|(n, i)| (n.to_owned(), IpAddr::from([10, 0, 0, i])));
    let node = |addresses: BTreeMap<_, _>| Node {
        id: NodeId(1),
        name: "n".into(),
        role: Role::Server,
        membership: Membership::Member,
        addresses,
        links: vec![],
        peer_port: 1,
        lease_port: 2,
        api_port: 3,
        room: "east".into(),
    };
    let mut reversed = addresses.clone();
    reversed.reverse();
    assert_eq!(encode(&node(addresses.into())), encode(&node(reversed.into())));
}

fn sample() -> v1::Command {
    let node = v1::Node {
        id: 1,
        name: "n".into(),
        role: 1,
        phase: 1,
        addresses: vec![v1::Address { network: "lan".into(), ip: "10.0.0.1".into() }],
        links: vec![v1::Link {
            name: "eth0".into(),
            mac: vec![0; 6].into(),
            addresses: vec!["10.0.0.1/24".into()],
            vlan: "30".into(),
        }],
        peer_port: 1,
        lease_port: 2,
        api_port: 3,
        room: "east".into(),
    };
    let body = v1::command::Body::NodeJoin(v1::NodeJoin { node: Some(node) });
    v1::Command { feature_level: 1, base: None, body: Some(body) }
}

/// Changes the sample's node and says which field is blamed.
fn blamed(change: impl FnOnce(&mut v1::Node)) -> String {
    let mut command = sample();
    let Some(v1::command::Body::NodeJoin(v1::NodeJoin { node: Some(node) })) = &mut command.body else {
        panic!("the sample is a NodeJoin");
    };
    change(node);
    match Command::from_wire(command).expect_err("the change makes it wrong") {
        WireError::Missing { field }
        | WireError::Unknown { field, .. }
        | WireError::Invalid { field, .. } => field.into(),
        WireError::Malformed(error) => panic!("not a matter of protobuf: {error}"),
    }
}

#[test]
fn errors_name_the_field() {
    Command::from_wire(sample()).expect("the sample itself is sound");
    assert_eq!(blamed(|n| n.name.clear()), "Node.name");
    assert_eq!(blamed(|n| n.role = 0), "Node.role");
    assert_eq!(blamed(|n| n.phase = 99), "Node.phase");
    assert_eq!(blamed(|n| n.peer_port = 0), "Node.peer_port");
    assert_eq!(blamed(|n| n.api_port = 65_536), "Node.api_port");
    assert_eq!(blamed(|n| n.addresses[0].ip = "10.0.0".into()), "Address.ip");
    assert_eq!(blamed(|n| n.addresses.push(n.addresses[0].clone())), "Node.addresses");
    assert_eq!(blamed(|n| n.links[0].mac = vec![0; 5].into()), "Link.mac");
    assert_eq!(blamed(|n| n.links[0].addresses[0] = "10.0.0.1/33".into()), "Link.addresses");
    assert_eq!(blamed(|n| n.links[0].vlan = "4095".into()), "Link.vlan");
}

#[test]
fn a_command_of_a_newer_version_says_so() {
    let newer = v1::Command { feature_level: 7, base: None, body: None };
    let error = Command::from_wire(newer).expect_err("no body");
    assert_eq!(error, WireError::Unknown { field: "Command.body", value: "feature level 7".into() });
}

#[test]
fn module_names_and_bitmaps_are_checked() {
    let set =
        |module: &str, bytes: usize| v1::BucketSet { module: module.into(), buckets: vec![0; bytes].into() };
    ModuleBuckets::from_wire(set("web-1", BUCKETS / 8)).expect("sound");
    for module in ["", "1web", "Web", "web_1", &"w".repeat(64)] {
        ModuleBuckets::from_wire(set(module, BUCKETS / 8)).expect_err(module);
    }
    ModuleBuckets::from_wire(set("web", BUCKETS / 8 - 1)).expect_err("a bitmap that is too short");
    Evidence::from_wire(v1::Evidence { node: 0, released: true, epoch: 1, entry: None }).expect_err("node 0");
    Evidence::from_wire(v1::Evidence { node: 1, released: false, epoch: 1, entry: None })
        .expect_err("no entry");
}

/// Checks that the next line of `stored` is `value`, in hexadecimal.
#[track_caller]
fn reads<T>(stored: &mut std::str::Lines<'_>, value: &T)
where
    T: Wire + PartialEq + std::fmt::Debug,
    T::Proto: prost::Message + Default,
{
    assert_eq!(
        decode::<T>(&next_bytes(stored)).as_ref(),
        Ok(value),
        "this version writes {:02x?}",
        encode(value)
    );
}

fn next_bytes(stored: &mut std::str::Lines<'_>) -> Vec<u8> {
    let byte = |hex| u8::from_str_radix(hex, 16).unwrap();
    stored.next().unwrap_or_default().split_whitespace().map(byte).collect()
}

/// The other stored formats are opened by real daemons (`tests/released`), whose labs have no replication engine.
#[test]
fn mirrors_of_feature_level_4_stay_readable() {
    let stored = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/level-4.hex")).unwrap();
    let (stored, name) = (&mut stored.lines(), ModuleName("db".into()));
    let (volume, data) = (VolumeId(10), Data::Complete);
    let cluster = Generation { number: 2, lonely: 0, survivor: NodeId(1), nonce: 7 };
    let generation = MirrorGeneration { cluster, index: 40 };
    let report = Report {
        volume,
        data,
        ahead: true,
        diverged: false,
        has_files: false,
        promoted: true,
        willing: true,
        comparable: false,
        remarks: Remarks::default(),
    };
    for entry in [
        Entry::Report(report),
        Entry::First(volume),
        Entry::Alone(volume, UnixTime(5)),
        Entry::Fresh(volume),
        Entry::Found(volume),
        Entry::Force(volume),
        Entry::Handover(Some(Reason::Lost)),
        Entry::Stable,
    ] {
        reads(stored, &Proposal { generation, side: Side::B, entry }.command(&name));
    }
    let record = Record {
        primary: Side::B,
        reason: Reason::Forced,
        fresh: [Some(VolumeId(9)), Some(volume)],
        alone_since: Some(UnixTime(5)),
        doubt: true,
        handover: Some(Reason::Swap),
        declared: Some(Data::Incomplete),
        discarded: Some(VolumeId(8)),
        failbacks: 2,
    };
    let peer = Report { ahead: false, diverged: true, has_files: true, comparable: true, ..report };
    let ledger = Ledger { generation, record: Some(record), reports: [Some(peer), Some(report)] };
    let pair = Pair { servers: ["node1".into(), "node2".into()], prefer: Some(Side::A) };
    reads(stored, &Mirror { pair, ledger });
}

#[test]
fn a_range_of_feature_level_5_stays_readable() {
    let stored = b"\x0a\x0810.0.0.1\x10\x01\x20\x01\xe2\x03\x0530-39";
    let message: v1::Service = prost::Message::decode(&stored[..]).unwrap();
    assert_eq!(message.port, 0, "earlier versions refuse it");
    assert_eq!(Service::from_wire(message).unwrap().port, "30-39".parse().unwrap());
}

#[test]
fn access_of_feature_level_5_stays_readable() {
    let stored = &mut include_str!("level-5.hex").lines();
    reads(stored, &Command::any(Body::Access(AccessChange::OpenAtSecretJoin)));
    let bytes = next_bytes(stored);
    let access = Access::from_wire(Some(prost::Message::decode(&bytes[..]).unwrap()));
    assert_eq!(access, Ok(Access { closed: true, opens_at_secret_join: true, ..Access::default() }));
}

#[test]
fn a_standby_module_of_the_first_version_opens() {
    let ledger = b"\x0a\x07\x08\x01\x10\xd0\x0f\x18\x01\x10\x02\x1a\x02\x01\x02\x20\x02\x2a\x07\x08\x01\x10\x07\x18\xd0\x0f";
    let ([one, two], stop_after) = ([1, 2].map(NodeId), Span::seconds(2));
    let standby = Standby {
        settings: StandbySettings { failback: true, stop_after: Some(stop_after), scripts: true },
        requested: Some(two),
        ready: [one, two].into(),
        chosen: Some(two),
        lock: Some(Lock { node: one, token: 7, stop_after, fence: None }),
    };
    assert_eq!(farm_wire::decode::<Standby>(ledger).unwrap(), standby);
    let claim = Command::any(StandbyEntry::Claim(two, 7).of(&ModuleName("a".into())));
    let bytes = b"\x08\x05\xba\x03\x09\x0a\x01a\x7a\x04\x08\x02\x10\x07";
    assert_eq!(farm_wire::decode::<Command>(bytes).unwrap(), claim);
}

#[test]
fn a_hold_time_of_feature_level_5_stays_readable() {
    let message: v1::ModuleApply = prost::Message::decode(&b"\x10\x01\x88\x05\xdc\x0b"[..]).unwrap();
    let outline = Outline::from_wire(message).unwrap();
    assert_eq!(outline.hold, Some(Span::millis(1_500)));
    let apply = Body::ModuleApply { module: ModuleName("a".into()), outline, content: [].into() };
    assert_eq!(Command::any(apply).level.0, 5);
}

#[test]
fn the_profile_instant_of_feature_level_5_stays_readable() {
    assert_eq!(Profile::from_wire(4), Ok(Profile::Instant));
    assert_eq!(Command::any(Body::ProfileSet(Profile::Instant)).level.0, 5);
}

#[test]
fn a_rolling_restart_of_the_first_version_opens() {
    let module = ModuleName("a".into());
    let step = RollingEntry::Step { id: 7, server: "b".into(), turn: Turn::Failed, cause: "c".into() };
    let bytes = b"\x08\x05\x92\x04\x0f\x0a\x01a\x1a\x0a\x08\x07\x12\x01b\x18\x05\x22\x01c";
    assert_eq!(decode::<Command>(bytes).unwrap(), step.of(&module));
    for entry in [RollingEntry::Begin { servers: vec!["b".into()], previous: 3 }, RollingEntry::Cancel] {
        let command = entry.of(&module);
        assert_eq!(decode::<Command>(&encode(&command)).unwrap(), command);
    }
    let servers = vec![("b".into(), Turn::Failed)];
    let rolling = RollingRestart { id: 7, servers, revision: 5, previous: 3, cause: "c".into() };
    let mut state = ClusterState::default().to_wire();
    let stored = b"\x0a\x01a\x10\x07\x1a\x05\x0a\x01b\x10\x05\x20\x05\x28\x03\x32\x01c";
    state.rolling_restarts.push(prost::Message::decode(&stored[..]).unwrap());
    assert_eq!(state.rolling_restarts, [farm_wire::rolling_to_wire(&module, &rolling)]);
}

#[test]
fn the_command_for_notifications_stays_readable() {
    let command = Command::any(Body::NotificationsSet([0xe1].into()));
    assert_eq!(decode::<Command>(b"\x08\x05\x9a\x04\x03\x0a\x01\xe1").unwrap(), command);
}

#[test]
fn a_routed_service_of_the_first_version_opens() {
    let bytes = b"\x0a\x09192.0.2.1\x10\x01\x18\x50\x20\x01\xba\x04\x04\x08\x02\x10\x02";
    let service = farm_wire::decode::<Service>(bytes).unwrap();
    assert_eq!(
        service.settings.routing,
        Some(Routing { attract: Attract::Script, replies: Replies::Holder })
    );
    assert_eq!(Mode::from_wire(3), Ok(Mode::Routed));
}
