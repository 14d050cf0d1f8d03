//! VXLAN devices: the tunnel device without encryption, and with it the device for packets that WireGuard would refuse.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::host::tools::run_line;
use crate::host::tools::{field, rows};
use crate::model::net::Subnet;

/// What a device is created with. Other settings of a present one can be changed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Vxlan {
    pub(super) name: &'static str,
    pub(super) id: u32,
    pub(super) port: u16,
    /// The source address of its packets. Unspecified: that of their route.
    pub(super) local: IpAddr,
}

impl Vxlan {
    /// Creates the device for the node with a subnet, unless it is there. An earlier one with other settings is replaced.
    ///
    /// # Errors
    /// `ip` fails, or a device of another program has the name.
    pub(super) fn ensure(self, subnet: Subnet) -> Result<()> {
        let Self { name, id, port, local } = self;
        let links = rows(&format!("ip -d -j link show dev {name}")).unwrap_or_default();
        let is_current = links.first().is_some_and(|link| {
            let data = link.pointer("/linkinfo/info_data");
            let number = |key: &str| data.and_then(|data| data.get(key)).and_then(Value::as_u64);
            let found = data.and_then(|data| field(data, "local").or_else(|| field(data, "local6")));
            let settings = (number("id"), number("port"), found.and_then(|text| text.parse().ok()));
            settings == (Some(id.into()), Some(port.into()), (!local.is_unspecified()).then_some(local))
                && field(link, "address") == Some(subnet.mac().as_str())
        });
        if let Some(link) = links.first().filter(|_| !is_current) {
            ensure!(
                link.pointer("/linkinfo/info_kind").and_then(Value::as_str) == Some("vxlan"),
                "{name} exists, but is no VXLAN device: rename or delete it"
            );
            run_line(&format!("ip link del {name}"))?;
        }
        if !is_current {
            let kind = format!("type vxlan id {id} local {local} dstport {port} nolearning");
            run_line(&format!("ip link add {name} address {} {kind}", subnet.mac()))?;
        }
        Ok(())
    }
}
