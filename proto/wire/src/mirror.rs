//! Mirrors: their servers, their record and its entries.

use farm_core::mirror::{
    Data, Entry, Ledger, Mirror, MirrorGeneration, Pair, Proposal, Reason, Record, Remarks, Report, Side,
    VolumeId,
};
use farm_core::time::UnixTime;
use farm_proto::v1;
use v1::mirror_proposal::Entry as Proto;

use super::{Wire, WireError, required, text};

wire_enum!(Side = MirrorSide, "MirrorProposal.side", { A, B });
wire_enum!(Data = MirrorData, "MirrorReport.data", { Blank, Incomplete, Complete, Failed });
wire_enum!(Reason = MirrorReason, "MirrorRecord.reason", {
    First, Found, Forced, Swap, Preferred, Drained, Stopped, DiskFailed, Unreached, Lost
});

fn optional<T: Wire>(proto: Option<T::Proto>) -> Result<Option<T>, WireError> {
    proto.map(T::from_wire).transpose()
}

impl Wire for Pair {
    type Proto = v1::MirrorPair;

    fn to_wire(&self) -> v1::MirrorPair {
        let [a, b] = self.servers.clone();
        v1::MirrorPair { a, b, prefer: self.prefer.as_ref().map(Wire::to_wire) }
    }

    fn from_wire(p: v1::MirrorPair) -> Result<Self, WireError> {
        Ok(Self {
            servers: [text::name("MirrorPair.a", p.a)?, text::name("MirrorPair.b", p.b)?],
            prefer: optional(p.prefer)?,
        })
    }
}

impl Wire for MirrorGeneration {
    type Proto = v1::MirrorGeneration;

    fn to_wire(&self) -> v1::MirrorGeneration {
        v1::MirrorGeneration { cluster: Some(self.cluster.to_wire()), index: self.index }
    }

    fn from_wire(p: v1::MirrorGeneration) -> Result<Self, WireError> {
        Ok(Self { cluster: required("MirrorGeneration.cluster", p.cluster)?, index: p.index })
    }
}

impl Wire for Report {
    type Proto = v1::MirrorReport;

    fn to_wire(&self) -> v1::MirrorReport {
        let Self { volume, data, ahead, diverged, has_files, promoted, willing, comparable, remarks } = *self;
        let Remarks { failed, mounted_only } = remarks;
        let (volume, data) = (volume.0, data.to_wire());
        v1::MirrorReport {
            volume,
            data,
            ahead,
            diverged,
            has_files,
            promoted,
            willing,
            comparable,
            failed,
            mounted_only,
        }
    }

    fn from_wire(p: v1::MirrorReport) -> Result<Self, WireError> {
        let v1::MirrorReport {
            volume,
            data,
            ahead,
            diverged,
            has_files,
            promoted,
            willing,
            comparable,
            failed,
            mounted_only,
        } = p;
        let remarks = Remarks { failed, mounted_only };
        let (volume, data) = (VolumeId(volume), Data::from_wire(data)?);
        Ok(Self { volume, data, ahead, diverged, has_files, promoted, willing, comparable, remarks })
    }
}

impl Wire for Record {
    type Proto = v1::MirrorRecord;

    fn to_wire(&self) -> v1::MirrorRecord {
        let [fresh_a, fresh_b] = self.fresh.map(|fresh| fresh.map(|volume| volume.0));
        v1::MirrorRecord {
            primary: self.primary.to_wire(),
            reason: self.reason.to_wire(),
            fresh_a,
            fresh_b,
            alone_since_ms: self.alone_since.map(|since| since.0),
            doubt: self.doubt,
            handover: self.handover.as_ref().map(Wire::to_wire),
            declared: self.declared.as_ref().map(Wire::to_wire),
            discarded: self.discarded.map(|volume| volume.0),
            failbacks: self.failbacks.into(),
        }
    }

    fn from_wire(p: v1::MirrorRecord) -> Result<Self, WireError> {
        let too_many = |_| WireError::invalid("MirrorRecord.failbacks", p.failbacks, "at most 255");
        Ok(Self {
            primary: Side::from_wire(p.primary)?,
            reason: Reason::from_wire(p.reason)?,
            fresh: [p.fresh_a.map(VolumeId), p.fresh_b.map(VolumeId)],
            alone_since: p.alone_since_ms.map(UnixTime),
            doubt: p.doubt,
            handover: optional(p.handover)?,
            declared: optional(p.declared)?,
            discarded: p.discarded.map(VolumeId),
            failbacks: p.failbacks.try_into().map_err(too_many)?,
        })
    }
}

impl Wire for Mirror {
    type Proto = v1::MirrorLedger;

    fn to_wire(&self) -> v1::MirrorLedger {
        let [report_a, report_b] = self.ledger.reports.map(|report| report.as_ref().map(Wire::to_wire));
        v1::MirrorLedger {
            pair: Some(self.pair.to_wire()),
            generation: Some(self.ledger.generation.to_wire()),
            record: self.ledger.record.as_ref().map(Wire::to_wire),
            report_a,
            report_b,
        }
    }

    fn from_wire(p: v1::MirrorLedger) -> Result<Self, WireError> {
        let ledger = Ledger {
            generation: required("MirrorLedger.generation", p.generation)?,
            record: optional(p.record)?,
            reports: [optional(p.report_a)?, optional(p.report_b)?],
        };
        Ok(Self { pair: required("MirrorLedger.pair", p.pair)?, ledger })
    }
}

impl Wire for Proposal {
    type Proto = v1::MirrorProposal;

    /// Without the module.
    fn to_wire(&self) -> v1::MirrorProposal {
        let entry = match self.entry {
            Entry::Report(report) => Proto::Report(report.to_wire()),
            Entry::First(volume) => Proto::First(volume.0),
            Entry::Alone(volume, at) => Proto::Alone(v1::MirrorAlone { volume: volume.0, at_ms: at.0 }),
            Entry::Fresh(volume) => Proto::Fresh(volume.0),
            Entry::Found(volume) => Proto::Found(volume.0),
            Entry::Force(volume) => Proto::Force(volume.0),
            Entry::Handover(reason) => {
                Proto::Handover(v1::MirrorHandover { reason: reason.as_ref().map(Wire::to_wire) })
            }
            Entry::Stable => Proto::Stable(v1::MirrorStable {}),
        };
        v1::MirrorProposal {
            module: String::new(),
            generation: Some(self.generation.to_wire()),
            side: self.side.to_wire(),
            entry: Some(entry),
        }
    }

    fn from_wire(p: v1::MirrorProposal) -> Result<Self, WireError> {
        let entry = match p.entry.ok_or(WireError::Missing { field: "MirrorProposal.entry" })? {
            Proto::Report(report) => Entry::Report(Report::from_wire(report)?),
            Proto::First(volume) => Entry::First(VolumeId(volume)),
            Proto::Alone(alone) => Entry::Alone(VolumeId(alone.volume), UnixTime(alone.at_ms)),
            Proto::Fresh(volume) => Entry::Fresh(VolumeId(volume)),
            Proto::Found(volume) => Entry::Found(VolumeId(volume)),
            Proto::Force(volume) => Entry::Force(VolumeId(volume)),
            Proto::Handover(handover) => Entry::Handover(optional(handover.reason)?),
            Proto::Stable(v1::MirrorStable {}) => Entry::Stable,
        };
        Ok(Self {
            generation: required("MirrorProposal.generation", p.generation)?,
            side: Side::from_wire(p.side)?,
            entry,
        })
    }
}
