//! VXLAN devices: the tunnel device without `--encrypted`, and the device for packets that WireGuard would refuse.

use std::net::IpAddr;

use anyhow::{Result, bail};

use super::device::{Device, Kind};
use crate::host::tools::run_line;
use crate::model::net::Subnet;

/// What a device is created with. Other settings of a present one can be changed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Vxlan {
    pub(super) name: &'static str,
    pub(super) id: u32,
    pub(super) port: u16,
    /// The source address of its packets. Unspecified: that of their route.
    pub(super) local: IpAddr,
    /// The device through which its packets leave, whatever the routes are. It ends with that device.
    pub(super) through: Option<&'static str>,
}

impl Vxlan {
    /// Creates the device for the node with a subnet, unless it is there. An earlier one with other settings is replaced.
    ///
    /// # Errors
    /// `ip` fails, or a device of another program has the name.
    pub(super) fn ensure(self, subnet: Subnet) -> Result<()> {
        let Self { name, id, port, local, through } = self;
        let kind = Kind::Vxlan { id, port, local: (!local.is_unspecified()).then_some(local) };
        match Device::read(name)? {
            Some(device) if device.hardware == subnet.mac() && device.kind == kind => return Ok(()),
            Some(Device { kind: Kind::Vxlan { .. }, .. }) => _ = run_line(&format!("ip link del {name}"))?,
            Some(_) => bail!("{name} exists, but is no VXLAN device: rename or delete it"),
            None => {}
        }
        let through = through.map(|link| format!(" dev {link}")).unwrap_or_default();
        let kind = format!("type vxlan id {id} local {local}{through} dstport {port} nolearning");
        run_line(&format!("ip link add {name} address {} {kind}", subnet.mac()))?;
        Ok(())
    }
}
