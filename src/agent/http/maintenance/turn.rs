//! Carries out the steps of a [`Turn`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gossipd_client::api::{MaintenanceRequest, Problem, ProblemKind};
use gossipd_core::ca::random;
use gossipd_core::driver::turn::{Leaving, Losses, MARK_GRACE, Obstacle, Step, Turn};
use gossipd_core::driver::{LeaseId, Terms};
use gossipd_core::record::network::EndpointId;
use tokio::time::{Instant, sleep};

use super::job::Job;
use super::words;
use crate::agent::mutex::lock;
use crate::agent::protocol_task::handle::CoreHandle;

/// The time between two looks for answers, and how long each request waits for them at least.
const ASKING: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// The right to go on. If it is dropped after the change, the mark expires.
pub(super) struct Held {
    core: CoreHandle,
    turn: Arc<Mutex<Turn>>,
    /// The lease of the mark, while it may exist.
    lease: Option<LeaseId>,
    has_turn: bool,
    pub losses: Losses,
}

/// Waits for the turn, unless the request is forced. `None`: it is a dry run.
///
/// # Errors
/// The time is over, or the turn cannot come. Nothing was changed.
pub(super) async fn take(
    job: &mut Job,
    leaving: Leaving,
    request: &MaintenanceRequest,
) -> Result<Option<Held>, Problem> {
    let is_drain = matches!(leaving, Leaving::Nodes(_));
    let turn = Turn::new(leaving, EndpointId::from_bytes(random().map_err(Problem::internal)?));
    let core = job.membership.core.clone();
    let turn = Arc::new(Mutex::new(turn));
    let mut held = Held { core, turn, lease: None, has_turn: false, losses: Losses::default() };
    if request.force || request.dry_run {
        let (turn, symptoms, clock) = (Arc::clone(&held.turn), Arc::clone(&held.core.symptoms), held.core.clock);
        let preview = job.query(move |node| {
            let (obstacle, losses) = lock(&turn).preview(node, &lock(&symptoms).served, clock.now());
            (obstacle.map(|obstacle| words::waiting_for(node, &obstacle)), losses)
        });
        let (obstacle, losses) = preview.await?;
        if request.dry_run {
            obstacle.iter().filter(|_| !request.force).for_each(|what| job.tell(what));
            job.warnings.extend(words::warnings(&losses, is_drain));
            return Ok(None);
        }
        held.losses = losses;
        return Ok(Some(held));
    }

    let began = Instant::now();
    loop {
        let (turn, symptoms) = (Arc::clone(&held.turn), Arc::clone(&held.core.symptoms));
        let step =
            held.core.drive(move |driver, now| lock(&turn).poll(driver.node_mut(), &lock(&symptoms).served, now));
        let (obstacle, limit) = match step.await? {
            Step::Mark(write) => {
                let lease = *held.lease.insert(held.core.new_lease().await?);
                held.core.write_with(Terms::Leased(lease, MARK_GRACE), |_| write).await?;
                continue;
            }
            Step::Unmark(write) => {
                held.core.write(write).await?;
                held.lease = None;
                continue;
            }
            Step::Go(losses) => {
                held.has_turn = true;
                held.losses = losses;
                return Ok(Some(held));
            }
            // Even a request that may not wait has to ask the other nodes.
            Step::Wait(Obstacle::Unconfirmed(_)) if job.left().is_zero() && began.elapsed() < ASKING.1 => {
                sleep(ASKING.0).await;
                continue;
            }
            Step::Wait(obstacle) => {
                let shown = obstacle.clone();
                if job.pause(&job.query(move |node| words::waiting_for(node, &shown)).await?).await {
                    continue;
                }
                (obstacle, format!(" within {}", job.limit()))
            }
            Step::Refuse(obstacle) => (obstacle, String::new()),
        };
        let cause = job.query(move |node| words::cause(node, &obstacle)).await?;
        held.end().await;
        return Err(ProblemKind::Conflict
            .problem(format!("nothing was changed{limit}: {cause}; to accept an outage, add --force")));
    }
}

impl Held {
    /// Removes the mark. If that fails, it expires.
    pub(super) async fn end(&mut self) {
        let write = lock(&self.turn).unmark();
        if self.lease.is_some() && self.core.write(write).await.is_ok() {
            self.lease = None;
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let (core, turn, lease) = (self.core.clone(), Arc::clone(&self.turn), self.lease);
        let grace = if self.has_turn { MARK_GRACE } else { Default::default() };
        // Without a runtime or a protocol task the daemon is ending. Its next start begins the grace time.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            let end = core.drive(move |driver, now| {
                lock(&turn).stop_asking(driver.node_mut());
                if let Some(lease) = lease {
                    driver.release(now, lease, grace);
                }
            });
            end.await
        });
    }
}
