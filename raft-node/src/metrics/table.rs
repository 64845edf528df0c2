//! Writes metric families in the order of the code and of the keys.

use std::fmt::Error;

use farm_telemetry::histogram::Histogram;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;

/// Labels of a row: fixed names, and values from the configuration of the cluster.
pub(super) type Labels<const N: usize> = [(&'static str, String); N];

/// A metric family: name, unit and help text.
pub(super) struct Family(pub &'static str, pub Option<Unit>, pub &'static str);

/// The output.
pub(super) struct Page<'a>(pub DescriptorEncoder<'a>);

impl Page<'_> {
    /// A gauge.
    pub(super) fn gauge(&mut self, family: &Family, value: f64) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?.encode_gauge(&value)
    }

    /// One per label set.
    pub(super) fn gauges<const N: usize>(
        &mut self,
        family: &Family,
        rows: impl IntoIterator<Item = (Labels<N>, f64)>,
    ) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        let mut written = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        rows.into_iter().try_for_each(|(labels, value)| written.encode_family(&labels)?.encode_gauge(&value))
    }

    /// A counter. It starts at zero with the daemon or its filter.
    pub(super) fn counter(&mut self, family: &Family, value: u64) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        let mut written = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?;
        written.encode_counter::<NoLabelSet, _, f64>(&value, None)
    }

    /// One per label set.
    pub(super) fn counters<const N: usize>(
        &mut self,
        family: &Family,
        rows: impl IntoIterator<Item = (Labels<N>, u64)>,
    ) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        let mut written = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?;
        rows.into_iter().try_for_each(|(labels, value)| {
            written.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&value, None)
        })
    }

    /// A histogram of durations.
    pub(super) fn histogram(&mut self, family: &Family, histogram: &Histogram) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        let mut written = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Histogram)?;
        written.encode_histogram::<NoLabelSet>(histogram.sum, histogram.count(), &histogram.buckets(), None)
    }

    /// One per label set.
    pub(super) fn histograms<const N: usize>(
        &mut self,
        family: &Family,
        rows: impl IntoIterator<Item = (Labels<N>, Histogram)>,
    ) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        let mut written = self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Histogram)?;
        rows.into_iter().try_for_each(|(labels, histogram)| {
            let (count, buckets) = (histogram.count(), histogram.buckets());
            written.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                histogram.sum,
                count,
                &buckets,
                None,
            )
        })
    }

    /// Constant labels of this daemon.
    pub(super) fn info<const N: usize>(&mut self, family: &Family, labels: &Labels<N>) -> Result<(), Error> {
        let Family(name, unit, help) = family;
        self.0.encode_descriptor(name, help, unit.as_ref(), MetricType::Info)?.encode_info(labels)
    }
}
