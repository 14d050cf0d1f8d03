//! Keeps a volume from `docker system prune --volumes`. The engine spares only the volumes of running containers, so a container runs the
//! host's `cat` from an empty image. Its input is a connection of the agent: when that ends, in whatever way, the engine removes the container.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::time::sleep;

use super::{Docker, TIMEOUT, escape, read_status};
use crate::model::json::{field, list, text};

/// The name of the empty image.
pub(super) const IMAGE: &str = "gossipd-move";
/// Interval of looking whether the engine has removed such a container.
const INTERVAL: Duration = Duration::from_millis(100);

/// The volume is in use until this connection is dropped.
pub(crate) type VolumePin = BufReader<UnixStream>;

impl Docker {
    /// # Errors
    /// The engine does not start the container, for example on a full disk.
    pub(crate) async fn pin_volume(&self, name: &str) -> Result<VolumePin> {
        if self.get(&format!("/images/{IMAGE}/json")).await.is_err() {
            // Two blocks of zeros are an empty tar archive.
            self.send_within(TIMEOUT, "POST", &format!("/images/create?fromSrc=-&repo={IMAGE}"), "", &[0; 1024])
                .await?;
        }
        let system = ["/bin", "/lib", "/lib64", "/usr"].into_iter().filter(|path| Path::new(path).exists());
        let binds =
            Vec::from_iter(system.map(|path| format!("{path}:{path}:ro")).chain([format!("{name}:/volume:ro,nocopy")]));
        let request = json!({ "Image": IMAGE, "Cmd": ["cat"], "User": "65534", "StopSignal": "KILL", "OpenStdin": true, "StdinOnce": true,
            "HostConfig": { "Binds": binds, "AutoRemove": true, "CapDrop": ["ALL"] }, "NetworkDisabled": true });
        let container = format!("/containers/{}", text(field(&self.post("/containers/create", &request).await?, "Id")));
        let mut input = self.open("POST", &format!("{container}/attach?stream=1&stdin=1"), "", &[]).await?;
        read_status(&mut input).await?;
        self.post(&format!("{container}/start"), &Value::Null).await?;
        Ok(input)
    }

    /// Returns when no such container uses a volume, also none of an earlier move.
    pub(crate) async fn wait_until_unpinned(&self, name: &str) -> Result<()> {
        let path = format!("/containers/json?all=1&filters={}", escape(&json!({ "volume": [name] }).to_string()));
        while list(&self.get(&path).await?).iter().any(|container| field(container, "Image") == IMAGE) {
            sleep(INTERVAL).await;
        }
        Ok(())
    }
}
