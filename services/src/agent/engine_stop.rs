//! The signal `SIGUSR1` announces that the Docker Engine is about to stop. The package adds that step to `docker.service`.
//!
//! The engine signals all containers at once, so without the announcement other nodes send requests to tasks that have already exited.

use std::fs::canonicalize;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::signal::unix::Signal;
use tokio::time::timeout;

use crate::engine::Docker;
use crate::host::local::Local;
use crate::model::json::field;

/// The socket of `docker.service`. The tasks of another engine do not stop with that unit.
const SYSTEM_SOCKET: &str = "/var/run/docker.sock";
/// The unit waits this long. A later answer can come from the next engine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Passes each announcement on to the runner, if the tasks will stop with the engine.
pub(super) async fn follow(mut announcements: Signal, docker: &Docker, local: &Local) -> ! {
    while announcements.recv().await.is_some() {
        match check_that_tasks_stop(docker).await {
            Ok(()) => {
                tracing::info!("the Docker Engine is about to stop: its tasks leave the mesh");
                local.engine_stops.notify_one();
            }
            Err(reason) => tracing::info!("docker.service stops, and the tasks stay in the mesh: {reason:#}"),
        }
    }
    std::future::pending().await
}

async fn check_that_tasks_stop(docker: &Docker) -> Result<()> {
    if canonicalize(&docker.socket)? != canonicalize(SYSTEM_SOCKET)? {
        bail!("they run on the engine at {}", docker.socket.display());
    }
    // systemd also runs the step after a crash of the engine, which the containers survive.
    let Ok(info) = timeout(ANSWER_TIMEOUT, docker.get("/info")).await else { bail!("the engine does not answer") };
    if field(&info?, "LiveRestoreEnabled").as_bool() == Some(true) {
        bail!("the engine has live-restore");
    }
    Ok(())
}
