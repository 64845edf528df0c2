//! The interfaces that carry virtual IPs.

use farm_core::fact;
use farm_dataplane::attach::{Inspected, OtherEnd, Unsupported, refuses_native};
use farm_dataplane::kernel::SINGLE_BUFFER_MTU;

use crate::facts::Link;
use crate::{Facts, Finding, Level, Mode};

/// Least values of `arp_announce` and `arp_ignore` while a virtual IP is on this machine.
const ARP: [(&str, u32); 2] = [("arp_announce", 2), ("arp_ignore", 1)];

pub(super) fn judge(link: &Link, facts: &Facts) -> Vec<Finding> {
    let resource = &link.filter;
    let inspected = match &link.inspected {
        Ok(Some(inspected)) => inspected,
        Ok(None) => {
            let fact = fact!(
                "doctor_no_interface",
                "there is no such interface, but [interfaces] in farmd.toml has it"
            );
            return vec![Finding::new("interface", Level::Fault, resource, fact, "ip -brief link")];
        }
        Err(why) => return vec![Finding::unknown("interface", resource, why, "ip -brief link")],
    };
    let mut findings = vec![foreign(resource, inspected), xdp(resource, inspected, facts.mode)];
    findings.extend(veth(resource, inspected));
    findings.extend(inspected.unsupported.map(|what| unsupported(resource, what)));
    if inspected.programs.iter().any(|program| program.own) {
        findings.push(arp(link));
    }
    findings
}

fn foreign(resource: &str, inspected: &Inspected) -> Finding {
    match inspected.programs.iter().find(|program| !program.own) {
        None => Finding::ok(
            "foreign_program",
            resource,
            fact!("doctor_no_other_program", "no other XDP program is attached"),
        ),
        Some(program) => {
            let fact = fact!(
                "doctor_other_program",
                "another XDP program is attached ({name}, id {id}); Farm does not replace it, and this node gets no clients",
                name = program.name,
                id = program.id
            );
            let remedy = fact!(
                "doctor_detach_program",
                "bpftool prog show id {id} shows which one it is; then ip link set dev {resource} xdp off",
                id = program.id,
                resource
            );
            Finding::new("foreign_program", Level::Fault, resource, fact, remedy)
        }
    }
}

fn xdp(resource: &str, inspected: &Inspected, mode: Mode) -> Finding {
    let driver = if inspected.driver.is_empty() { "unknown" } else { &inspected.driver };
    if inspected.native && refuses_native(driver) {
        let fact = fact!(
            "doctor_native_refused",
            "the driver cannot run the filter (native), so this node gets no clients; driver {driver}",
            driver
        );
        return Finding::new(
            "xdp_mode",
            Level::Fault,
            resource,
            fact,
            fact!("doctor_set_xdp_auto", "xdp_mode = \"auto\" in farmd.toml"),
        );
    }
    let here = inspected.programs.iter().any(|program| program.own);
    let is = if here {
        fact!("doctor_filter_runs", "the filter runs")
    } else {
        fact!("doctor_filter_will_run", "the filter will run")
    };
    let how = if inspected.native {
        fact!("doctor_native", "in the driver (native)")
    } else {
        fact!("doctor_generic", "in the network stack (generic)")
    };
    let fact = fact!("doctor_xdp_mode", "{is} {how}; driver {driver}", is, how, driver);
    if !inspected.native && mode == Mode::Native {
        let fact = fact!(
            "doctor_mode_kept",
            "{fact}, although farmd.toml asks for native: a running filter keeps its mode",
            fact
        );
        let remedy = fact!(
            "doctor_attach_again",
            "stop and start the daemon, so that it attaches the filter again: systemctl stop farmd, then systemctl start farmd"
        );
        return Finding::new("xdp_mode", Level::Advice, resource, fact, remedy);
    }
    Finding::ok("xdp_mode", resource, fact)
}

fn unsupported(resource: &str, what: Unsupported) -> Finding {
    match what {
        Unsupported::NativeJumbo { mtu } => {
            let fact = fact!(
                "doctor_native_jumbo",
                "the MTU is {mtu} bytes, but jumbo frames in native mode need multi-buffer XDP (Linux 5.18), which this kernel lacks: Farm refuses to attach the filter",
                mtu
            );
            let remedy = fact!(
                "doctor_avoid_native_jumbo",
                "set xdp_mode = \"auto\" in farmd.toml, or an MTU of at most {limit} bytes, or boot a newer kernel",
                limit = SINGLE_BUFFER_MTU
            );
            Finding::new("jumbo_frames", Level::Fault, resource, fact, remedy)
        }
        Unsupported::GenericFlood => {
            let fact = fact!(
                "doctor_generic_flood",
                "this server cannot serve a virtual IP in flood mode: with a filter in generic mode, that needs Linux 5.13"
            );
            let remedy = fact!("doctor_avoid_generic_flood", "use directed mode, or boot a newer kernel");
            Finding::new("flood_mode", Level::Warning, resource, fact, remedy)
        }
    }
}

/// What the driver of a veth sends back comes to nothing unless the other end has a program too.
fn veth(resource: &str, inspected: &Inspected) -> Option<Finding> {
    let end = inspected.other_end.as_ref().filter(|_| inspected.native)?;
    let remedy = fact!(
        "doctor_set_veth_auto",
        "xdp_mode = \"auto\" in farmd.toml (generic on a veth), then stop and start farmd"
    );
    Some(match end {
        OtherEnd::Here { program: true, name } => Finding::ok(
            "veth",
            resource,
            fact!(
                "doctor_veth_ready",
                "{name}, its other end, has an XDP program, as native mode needs",
                name
            ),
        ),
        OtherEnd::Here { program: false, name } => {
            let fact = fact!(
                "doctor_veth_without_program",
                "native mode on a veth, and {name}, its other end, has no XDP program: forwarded packets and replies are lost",
                name
            );
            Finding::new("veth", Level::Fault, resource, fact, remedy)
        }
        OtherEnd::Elsewhere => {
            let fact = fact!(
                "doctor_veth_elsewhere",
                "native mode on a veth whose other end is outside of this container: without an XDP program there, forwarded packets and replies are lost"
            );
            Finding::new("veth", Level::Warning, resource, fact, remedy)
        }
    })
}

fn arp(link: &Link) -> Finding {
    let device = &link.device;
    let values = match &link.arp {
        Ok(values) => values,
        Err(why) => return Finding::unknown("arp", device, why, format!("sysctl net.ipv4.conf.{device}")),
    };
    let low = ARP.iter().zip(values).find(|((_, least), value)| *value < least);
    let Some(((name, least), value)) = low else {
        return Finding::ok(
            "arp",
            device,
            fact!("doctor_arp_by_filter", "the filter answers ARP requests for virtual IPs, not the kernel"),
        );
    };
    let fact = fact!(
        "doctor_arp_reset",
        "{name} has been changed back to {value}, so the kernel attracts clients of the virtual IP to this node",
        name,
        value
    );
    let remedy = fact!(
        "doctor_set_arp",
        "sysctl -w net.ipv4.conf.{device}.{name}={least}, and remove it from /etc/sysctl.d",
        device,
        name,
        least
    );
    Finding::new("arp", Level::Fault, device, fact, remedy)
}
